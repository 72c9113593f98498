import java.nio.ByteBuffer;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.rest.RestService;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.InvalidRecordException;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Takes the bootstrap servers and a registry's URL, and writes to topics that validate schema IDs. Confluent's
 * serializers are not in Maven Central, so this registers with Confluent's client, and adds the prefix itself.
 */
public class Validation {
    static final int PARTITIONS = 3; // one for each node

    /** A schema, and the encoding of "tea" that follows its ID. */
    record Format(String type, String schema, String payload) {}

    public static void main(String[] args) throws Exception {
        var registry = new RestService(args[1]);
        Map<String, Object> config = Map.of("bootstrap.servers", args[0]);
        try (var admin = Admin.create(config);
             var producer = new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer())) {
            for (var format : List.of(
                    new Format("AVRO", "\"string\"", "\6tea"),
                    new Format("JSON", "{\"type\": \"string\"}", "\"tea\""),
                    new Format("PROTOBUF", "syntax = \"proto3\"; message Order { string item = 1; }", "\0\n\3tea"))) {
                String topic = "java-" + format.type(), subject = topic + "-value";
                admin.createTopics(List.of(new NewTopic(topic, PARTITIONS, (short) 3)
                    .configs(Map.of("confluent.value.schema.validation", "true")))).all().get();
                int id = registry.registerSchema(format.schema(), format.type(), List.of(), subject).getId();
                for (int partition = 0; partition < PARTITIONS; partition++) {
                    for (byte[] invalid : List.of("tea".getBytes(), encode(Integer.MAX_VALUE, format))) {
                        try {
                            producer.send(new ProducerRecord<>(topic, partition, null, invalid)).get();
                            throw new AssertionError(topic + " has accepted an invalid record");
                        } catch (ExecutionException e) {
                            if (!(e.getCause() instanceof InvalidRecordException) || !e.getMessage().contains(subject)) {
                                throw e;
                            }
                        }
                    }
                    long offset = producer.send(new ProducerRecord<>(topic, partition, null, encode(id, format))).get().offset();
                    if (offset != 0) {
                        throw new AssertionError("the first valid record of " + topic + " has the offset " + offset);
                    }
                }
            }
        }
    }

    static byte[] encode(int id, Format format) {
        byte[] payload = format.payload().getBytes();
        return ByteBuffer.allocate(5 + payload.length).put((byte) 0).putInt(id).put(payload).array();
    }
}
