package io.felixlog.compat.flink;

import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.Comparator;
import java.util.HashMap;
import java.util.Map;
import java.util.Optional;
import java.util.stream.Stream;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.serialization.SerializationSchema;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.api.common.typeinfo.Types;
import org.apache.flink.api.java.tuple.Tuple2;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.sink.TransactionNamingStrategy;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;
import org.apache.flink.util.Collector;

/**
 * The word count as a Flink job with an EXACTLY_ONCE sink. It runs in an embedded cluster and resumes from its latest
 * checkpoint.
 *
 * <p>The arguments are the bootstrap address, the input topic, the output topic, and name=value settings for
 * application.id, state.dir, commit.interval.ms and transaction.naming.
 */
public final class WordCount {
    private WordCount() {}

    /** Runs until the process is killed. */
    public static void main(String[] args) throws Exception {
        Map<String, String> settings = new HashMap<>();
        Arrays.stream(args).skip(3).map(s -> s.split("=", 2)).forEach(pair -> settings.put(pair[0], pair[1]));
        KafkaSource<String> lines = KafkaSource.<String>builder()
                .setBootstrapServers(args[0])
                .setTopics(args[1])
                .setGroupId(settings.get("application.id"))
                .setValueOnlyDeserializer(new SimpleStringSchema())
                .setProperty("fetch.max.wait.ms", "100")
                .build();
        StreamExecutionEnvironment env = StreamExecutionEnvironment.createLocalEnvironment(2, configure(settings));
        env.fromSource(lines, WatermarkStrategy.noWatermarks(), "lines")
                .flatMap(WordCount::split, Types.<Tuple2<String, Long>>TUPLE(Types.STRING, Types.LONG))
                .keyBy(count -> count.f0, Types.STRING)
                .sum(1)
                .sinkTo(sink(args[0], args[2], settings));
        env.execute();
    }

    private static void split(String line, Collector<Tuple2<String, Long>> out) {
        for (String word : line.split(" ")) {
            out.collect(Tuple2.of(word, 1L));
        }
    }

    private static KafkaSink<Tuple2<String, Long>> sink(String bootstrap, String topic, Map<String, String> settings) {
        return KafkaSink.<Tuple2<String, Long>>builder()
                .setBootstrapServers(bootstrap)
                .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
                .setTransactionalIdPrefix(settings.get("application.id"))
                .setTransactionNamingStrategy(TransactionNamingStrategy.valueOf(settings.get("transaction.naming")))
                // Flink's default of one hour exceeds the broker's default limit.
                .setProperty("transaction.timeout.ms", "900000")
                .setRecordSerializer(KafkaRecordSerializationSchema.<Tuple2<String, Long>>builder()
                        .setTopic(topic)
                        .setKeySerializationSchema(count -> count.f0.getBytes(StandardCharsets.UTF_8))
                        .setValueSerializationSchema(new CountSerializer())
                        .build())
                .build();
    }

    /** Flink cannot infer the value type from a lambda. */
    private record CountSerializer() implements SerializationSchema<Tuple2<String, Long>> {
        @Override
        public byte[] serialize(Tuple2<String, Long> count) {
            return ByteBuffer.allocate(Long.BYTES).putLong(count.f1).array();
        }
    }

    private static Configuration configure(Map<String, String> settings) throws IOException {
        Path state = Files.createDirectories(Path.of(settings.get("state.dir")));
        Configuration config = Configuration.fromMap(Map.of(
                "execution.checkpointing.interval", settings.get("commit.interval.ms") + " ms",
                "execution.checkpointing.dir", state.toUri().toString(),
                "execution.checkpointing.externalized-checkpoint-retention", "RETAIN_ON_CANCELLATION"));
        latestCheckpoint(state).ifPresent(dir -> config.setString("execution.state-recovery.path", dir.toString()));
        return config;
    }

    /** Returns the complete checkpoint, JOB/chk-N, with the highest number. */
    private static Optional<Path> latestCheckpoint(Path state) throws IOException {
        try (Stream<Path> files = Files.walk(state)) {
            return files.filter(file -> file.endsWith("_metadata"))
                    .map(Path::getParent)
                    .max(Comparator.comparingLong(dir -> Long.parseLong(dir.getFileName().toString().split("-")[1])));
        }
    }
}
