package io.felixlog.compat;

import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.zip.CRC32;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/** A queue worker, as described in compat/queues/doc.go. */
public final class ShareWorker {
    private ShareWorker() {}

    public static void main(String[] args) throws InterruptedException {
        String maxJobs = System.getenv("QUEUE_WORKER_MAX_JOBS");
        Map<String, Object> config = Map.of("bootstrap.servers", args[0], "group.id", args[2],
            "share.acknowledgement.mode", "explicit", "fetch.max.bytes", 65536,
            "allow.auto.create.topics", false, // would race with a test that deletes and recreates the topic
            "max.poll.records", maxJobs == null ? "50" : maxJobs,
            "share.acquire.mode", maxJobs == null ? "batch_optimized" : "record_limit");
        var type = args[3].equals("reject") ? AcknowledgeType.REJECT : AcknowledgeType.ACCEPT;
        var bytes = new ByteArrayDeserializer();
        try (var consumer = new KafkaShareConsumer<>(config, bytes, bytes)) {
            consumer.subscribe(List.of(args[1]));
            while (true) {
                var records = consumer.poll(Duration.ofSeconds(1));
                for (var record : records) {
                    report("delivered", record);
                    if (Arrays.equals(record.value(), "poison".getBytes())) {
                        Runtime.getRuntime().halt(1);
                    }
                    consumer.acknowledge(record, type);
                }
                Thread.sleep(20); // the work
                records.forEach(r -> report("handled", r));
                consumer.commitSync().forEach((partition, error) -> {
                    if (error.isEmpty()) {
                        records.records(partition.topicPartition()).forEach(r -> report("confirmed", r));
                    }
                });
            }
        }
    }

    private static void report(String event, ConsumerRecord<byte[], byte[]> r) {
        var crc = new CRC32();
        crc.update(r.value());
        String name = "java" + System.getenv().getOrDefault("QUEUE_WORKER_ID", "");
        System.out.print(event + " " + name + " " + r.partition() + " " + r.offset() + " "
            + r.deliveryCount().orElseThrow() + " " + crc.getValue() + "\n");
    }
}
