import org.apache.activemq.broker.BrokerService;

/** Runs ActiveMQ with its data in the folder of the first argument, and prints its ports for AMQP and STOMP. */
public class Broker {
  public static void main(String[] arguments) throws Exception {
    var broker = new BrokerService();
    broker.setDataDirectory(arguments[0]);
    broker.setUseJmx(false);
    broker.setSchedulerSupport(true);
    var policy = new org.apache.activemq.broker.region.policy.PolicyEntry();
    policy.setPrioritizedMessages(true);
    broker.setDestinationPolicy(new org.apache.activemq.broker.region.policy.PolicyMap());
    broker.getDestinationPolicy().setDefaultEntry(policy);
    // Only with `jms` can STOMP's clients read the messages of AMQP.
    var transformer = System.getenv().getOrDefault("ACTIVEMQ_TRANSFORMER", "native");
    var amqp = broker.addConnector("amqp://127.0.0.1:0?transport.tcpNoDelay=true&transport.transformer=" + transformer);
    var stomp = broker.addConnector("stomp://127.0.0.1:0?transport.tcpNoDelay=true");
    // A long run uses thousands of destinations once, and leaves messages in some. ActiveMQ stops answering when those
    // fill its memory, so it gets the share of the heap that its distribution sets.
    broker.getSystemUsage().getMemoryUsage().setPercentOfJvmHeap(70);
    policy.setGcInactiveDestinations(true);
    policy.setInactiveTimeoutBeforeGC(600_000);
    broker.setSchedulePeriodForDestinationPurge(60_000);
    broker.start();
    System.out.println(amqp.getConnectUri().getPort() + " " + stomp.getConnectUri().getPort());
    broker.waitUntilStopped();
  }
}
