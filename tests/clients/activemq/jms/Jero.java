import org.zeromq.*;

/** Request and reply with JeroMQ, through the listener whose address is the argument. */
public class Jero {
  public static void main(String[] arguments) {
    try (var context = new ZContext()) {
      var worker = context.createSocket(SocketType.REP);
      var requester = context.createSocket(SocketType.REQ);
      for (var socket : new ZMQ.Socket[] {worker, requester}) {
        socket.setReceiveTimeOut(60_000);
        socket.connect(arguments[0]);
      }
      requester.send("question");
      worker.send(worker.recvStr().toUpperCase());
      if (!requester.recvStr().equals("QUESTION")) throw new AssertionError();
    }
  }
}
