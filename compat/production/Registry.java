import java.io.FileReader;
import java.util.HashMap;
import java.util.List;
import java.util.Properties;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.avro.AvroSchema;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.CachedSchemaRegistryClient;

/** Registers a schema with Confluent's client. The arguments are a file with a serializer's settings and a subject. */
public class Registry {
    public static void main(String[] args) throws Exception {
        var properties = new Properties();
        properties.load(new FileReader(args[0]));
        var settings = new HashMap<String, String>();
        properties.stringPropertyNames().forEach(name -> settings.put(name, properties.getProperty(name)));
        var urls = List.of(settings.get("schema.registry.url").split(","));
        new CachedSchemaRegistryClient(urls, 10, settings).register(args[1], new AvroSchema("\"string\""));
    }
}
