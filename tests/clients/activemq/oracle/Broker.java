import org.apache.activemq.broker.BrokerService;

/** Runs ActiveMQ with its data in the folder of the first argument, and prints its port for AMQP. */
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
    var connector = broker.addConnector("amqp://127.0.0.1:0");
    broker.start();
    System.out.println(connector.getConnectUri().getPort());
    broker.waitUntilStopped();
  }
}
