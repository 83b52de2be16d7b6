import org.springframework.amqp.core.*;
import org.springframework.amqp.rabbit.annotation.EnableRabbit;
import org.springframework.amqp.rabbit.annotation.RabbitListener;
import org.springframework.amqp.rabbit.config.SimpleRabbitListenerContainerFactory;
import org.springframework.amqp.rabbit.connection.*;
import org.springframework.amqp.rabbit.connection.AbstractConnectionFactory.AddressShuffleMode;
import org.springframework.amqp.rabbit.core.RabbitAdmin;
import org.springframework.context.annotation.*;
import org.springframework.messaging.handler.annotation.SendTo;

/** An ordinary Spring application that answers each task, on a transacted channel. */
@Configuration
@EnableRabbit
public class SpringListener {
  public static void main(String[] arguments) {
    new AnnotationConfigApplicationContext(SpringListener.class);
  }

  @Bean
  ConnectionFactory connections() {
    var factory = new CachingConnectionFactory();
    factory.setAddresses(System.getenv("ADDRESSES"));
    factory.setAddressShuffleMode(AddressShuffleMode.NONE);
    return factory;
  }

  @Bean
  RabbitAdmin admin() {
    return new RabbitAdmin(connections());
  }

  @Bean
  Declarables topology() {
    var exchange = new TopicExchange("work");
    var tasks = QueueBuilder.durable("tasks").quorum().build();
    var results = QueueBuilder.durable("results").quorum().build();
    return new Declarables(
        exchange, tasks, results, BindingBuilder.bind(tasks).to(exchange).with("task.#"));
  }

  @Bean
  SimpleRabbitListenerContainerFactory rabbitListenerContainerFactory() {
    var factory = new SimpleRabbitListenerContainerFactory();
    factory.setConnectionFactory(connections());
    factory.setChannelTransacted(true);
    return factory;
  }

  @RabbitListener(queues = "tasks", concurrency = "2")
  @SendTo("/results")
  public String work(String task) throws InterruptedException {
    Thread.sleep(50);
    return "done " + task;
  }
}
