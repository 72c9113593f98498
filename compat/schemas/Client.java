import java.util.List;
import java.util.Objects;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.avro.AvroSchema;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.CachedSchemaRegistryClient;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.rest.exceptions.RestClientException;

/** Writes through the registry at the first URL and reads through the second, with Confluent's client. */
public class Client {
    public static void main(String[] urls) throws Exception {
        var writer = new CachedSchemaRegistryClient(urls[0], 10);
        var reader = new CachedSchemaRegistryClient(urls[1], 10);
        var schema = new AvroSchema("""
            {"type": "record", "name": "shop.Payment", "fields": [{"name": "cents", "type": "long", "default": 0}]}""");
        var other = new AvroSchema("\"string\"");
        int id = writer.register("java/payments", schema);
        expect(schema, reader.getSchemaById(id));
        expect(id, reader.getId("java/payments", schema));
        expect(1, reader.getLatestSchemaMetadata("java/payments").getVersion());
        expect("FULL", writer.updateCompatibility("java/payments", "FULL"));
        expect("FULL", reader.getCompatibility("java/payments"));
        expect(false, reader.testCompatibility("java/payments", other));
        try {
            expect("an error", writer.register("java/payments", other));
        } catch (RestClientException e) {
            expect(409, e.getStatus());
        }
        expect(List.of(1), writer.deleteSubject("java/payments"));
    }

    static void expect(Object want, Object got) {
        if (!Objects.equals(want, got)) {
            throw new AssertionError("got " + got + ", want " + want);
        }
    }
}
