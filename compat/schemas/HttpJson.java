import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.charset.StandardCharsets;
import java.util.Base64;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.CachedSchemaRegistryClient;
import org.apache.flink.avro.shaded.org.apache.avro.Schema;
import org.apache.flink.avro.shaded.org.apache.avro.generic.GenericDatumReader;
import org.apache.flink.avro.shaded.org.apache.avro.generic.GenericDatumWriter;
import org.apache.flink.avro.shaded.org.apache.avro.generic.GenericRecordBuilder;
import org.apache.flink.avro.shaded.org.apache.avro.io.DecoderFactory;
import org.apache.flink.avro.shaded.org.apache.avro.io.EncoderFactory;
import org.apache.flink.formats.avro.registry.confluent.ConfluentSchemaRegistryCoder;

/**
 * Usage: HttpJson.java REGISTRY_URL WRITE_URL READ_URL. Sends Avro records between Java and the HTTP API. Confluent's
 * serializers are not on Maven Central, so this uses Flink's, which is built on Confluent's registry client.
 */
public class HttpJson {
    public static void main(String[] urls) throws Exception {
        var coder = new ConfluentSchemaRegistryCoder("java-value", new CachedSchemaRegistryClient(urls[0], 10));
        var schema = new Schema.Parser().parse("""
            {"type": "record", "name": "Sale", "fields": [{"name": "item", "type": ["null", "string"]},
              {"name": "cups", "type": "long"}, {"name": "price", "type": "double"}]}""");
        var sale = new GenericRecordBuilder(schema).set("item", "thé").set("cups", Long.MAX_VALUE).set("price", 2.5).build();
        var json = "{\"item\":\"thé\",\"cups\":9223372036854775807,\"price\":2.5}";
        String write = urls[1] + "/topics/java/records?partition=0", read = urls[2] + "/topics/java/partitions/0/records";

        var out = new ByteArrayOutputStream();
        coder.writeSchema(schema, out);
        new GenericDatumWriter<>(schema).write(sale, EncoderFactory.get().directBinaryEncoder(out, null));
        call(write, out.toByteArray(), "\"offset\":0");
        call(read + "?encoding=json", null, "\"value_json\":" + json);

        call(write + "&schema=latest", json.getBytes(StandardCharsets.UTF_8), "\"offset\":1");
        var value = call(read + "?from=1&encoding=base64", null, "value_base64").replaceAll("(?s).*\"value_base64\":\"(.*?)\".*", "$1");
        var in = new ByteArrayInputStream(Base64.getDecoder().decode(value));
        var got = new GenericDatumReader<>(coder.readSchema(in)).read(null, DecoderFactory.get().binaryDecoder(in, null));
        if (!sale.equals(got)) {
            throw new AssertionError("got " + got);
        }
    }

    static String call(String url, byte[] body, String want) throws Exception {
        var request = HttpRequest.newBuilder(URI.create(url)).version(HttpClient.Version.HTTP_1_1);
        if (body != null) {
            request.POST(HttpRequest.BodyPublishers.ofByteArray(body));
        }
        try (var client = HttpClient.newHttpClient()) {
            var response = client.send(request.build(), HttpResponse.BodyHandlers.ofString()).body();
            if (!response.contains(want)) {
                throw new AssertionError(url + ": got " + response + ", want " + want);
            }
            return response;
        }
    }
}
