package io.felixlog.compat;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.admin.AdminClient;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.SubscriptionPattern;
import org.apache.kafka.common.TopicCollection;
import org.apache.kafka.common.serialization.StringDeserializer;

/**
 * Prints the first record of a pattern subscription, and the name that a lookup of its topic's ID returns.
 * Arguments: --bootstrap-server, brokers, group, pattern.
 */
public final class PatternConsumer {
    private PatternConsumer() {}

    public static void main(String[] args) throws Exception {
        ConsumerRecord<String, String> record = firstRecord(args[1], args[2], args[3]);
        try (var admin = AdminClient.create(Map.of("bootstrap.servers", args[1]))) {
            var id = admin.describeTopics(List.of(record.topic())).allTopicNames().get().get(record.topic()).topicId();
            var byId = admin.describeTopics(TopicCollection.ofTopicIds(List.of(id))).allTopicIds().get();
            System.out.print(record.value() + " from " + byId.get(id).name());
        }
    }

    private static ConsumerRecord<String, String> firstRecord(String brokers, String group, String pattern) {
        Map<String, Object> config = Map.of("bootstrap.servers", brokers, "group.id", group,
                "group.protocol", "consumer", "auto.offset.reset", "earliest");
        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(new SubscriptionPattern(pattern));
            for (int second = 0; second < 45; second++) {
                for (var record : consumer.poll(Duration.ofSeconds(1))) {
                    return record;
                }
            }
            throw new IllegalStateException("no record arrived; the assignment is " + consumer.assignment());
        }
    }
}
