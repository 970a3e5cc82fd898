import java.lang.reflect.Proxy;
import java.util.*;
import java.util.jar.JarFile;
import javax.naming.Context;
import junit.framework.*;
import org.apache.qpid.jms.*;
import org.objectweb.jtests.jms.admin.Admin;
import org.objectweb.jtests.jms.framework.JMSTestCase;

/** Runs all of Joram's tests, and prints a line with the name of each and its failure, if it has one. */
public class Suite implements Admin {
  static final Map<String, Object> objects = new HashMap<>();

  public static void main(String[] arguments) throws Exception {
    var jar = new JarFile(Admin.class.getProtectionDomain().getCodeSource().getLocation().getPath());
    for (var entry : Collections.list(jar.entries())) {
      if (!entry.getName().endsWith("Test.class")) continue;
      var tests = Class.forName(entry.getName().replace(".class", "").replace('/', '.'));
      for (var test : Collections.list(new TestSuite(tests).tests())) {
        var result = new TestResult();
        test.run(result);
        var failures = Collections.list(result.errors());
        failures.addAll(Collections.list(result.failures()));
        var failure = failures.isEmpty() ? "" : failures.get(0).thrownException().toString().replace('\n', ' ');
        System.out.println(tests.getSimpleName() + "." + ((JMSTestCase) test).getName() + " " + failure);
      }
    }
    System.exit(0);
  }

  public Context createContext() {
    return (Context) Proxy.newProxyInstance(null, new Class<?>[] {Context.class},
        (proxy, method, values) -> method.getName().equals("lookup") ? objects.get(values[0]) : null);
  }

  public void createConnectionFactory(String name) {
    objects.put(name, new JmsConnectionFactory("amqp://127.0.0.1:" + System.getenv("AMQP_PORT")));
  }

  // each test gets new destinations, so none is deleted
  public void createQueue(String name) { objects.put(name, new JmsQueue(name + UUID.randomUUID())); }
  public void createTopic(String name) { objects.put(name, new JmsTopic(name + UUID.randomUUID())); }
  public void createQueueConnectionFactory(String name) { createConnectionFactory(name); }
  public void createTopicConnectionFactory(String name) { createConnectionFactory(name); }
  public String getName() { return "Suite"; }
  public void deleteQueue(String name) {}
  public void deleteTopic(String name) {}
  public void deleteConnectionFactory(String name) {}
  public void deleteQueueConnectionFactory(String name) {}
  public void deleteTopicConnectionFactory(String name) {}
  public void startServer() {}
  public void stopServer() {}
  public void start() {}
  public void stop() {}
}
