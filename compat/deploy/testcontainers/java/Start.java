import java.io.IOException;
import java.util.function.Function;
import org.testcontainers.containers.GenericContainer;
import org.testcontainers.containers.Network;
import org.testcontainers.kafka.ConfluentKafkaContainer;
import org.testcontainers.kafka.KafkaContainer;
import org.testcontainers.utility.DockerImageName;

/** See ../doc.go. */
public class Start {
    @SuppressWarnings("deprecation")
    public static void main(String[] args) throws IOException {
        var apache = DockerImageName.parse(args[0]).asCompatibleSubstituteFor("apache/kafka");
        var confluent = DockerImageName.parse(args[0]).asCompatibleSubstituteFor("confluentinc/cp-kafka");
        try (var network = Network.builder().createNetworkCmdModifier(c -> c.withName("modules")).build()) {
            serve("apache", new KafkaContainer(apache), k -> k.getBootstrapServers());
            serve("apache-listener", new KafkaContainer(apache).withNetwork(network).withListener("kafka:19092"),
                k -> k.getBootstrapServers());
            serve("confluent-listener",
                new ConfluentKafkaContainer(confluent).withNetwork(network).withListener("kafka:19092"),
                k -> k.getBootstrapServers());
            serve("deprecated-listener", new org.testcontainers.containers.KafkaContainer(confluent)
                .withNetwork(network).withListener(() -> "kafka:19092"), k -> k.getBootstrapServers());
            serve("deprecated-kraft", new org.testcontainers.containers.KafkaContainer(confluent).withKraft(),
                k -> k.getBootstrapServers());
        }
    }

    static <C extends GenericContainer<C>> void serve(String name, C kafka, Function<C, String> address)
            throws IOException {
        try (kafka) {
            kafka.start();
            System.out.println("started " + name + " " + kafka.getContainerId() + " " + address.apply(kafka));
            System.in.read();
        }
    }
}
