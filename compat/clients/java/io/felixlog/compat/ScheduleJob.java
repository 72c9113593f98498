package io.felixlog.compat;

import java.nio.charset.StandardCharsets;
import java.util.Map;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/** Publishes a delayed job and prints its delivery time. Arguments: brokers, topic, delay in milliseconds. */
public final class ScheduleJob {
    private ScheduleJob() {}

    public static void main(String[] args) throws Exception {
        Map<String, Object> config = Map.of("bootstrap.servers", args[0]);
        try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
            var due = Long.toString(System.currentTimeMillis() + Long.parseLong(args[2]));
            var job = new ProducerRecord<>(args[1], "key", "scheduled");
            job.headers().add("felix-deliver-at", due.getBytes(StandardCharsets.UTF_8));
            producer.send(job).get();
            System.out.print(due);
        }
    }
}
