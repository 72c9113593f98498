package io.felixlog.compat;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Future;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Consumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.protocol.Errors;

/** Produces numbered records at a steady rate with an idempotent producer that retries forever. */
final class Load {
    private record SendResult(int partition, long sequence, long offset, Exception error) {}

    /** Matches DrainTimeout in the Go package agent. */
    private static final long DRAIN_TIMEOUT_NANOS = 60_000_000_000L;

    private Load() {}

    static void run(JsonNode request, AtomicBoolean stop, ObjectNode response, Consumer<ObjectNode> emit) throws Exception {
        JsonNode load = request.path("load");
        String topic = request.path("topic").asText();
        String name = load.path("name").asText();
        int size = load.path("size").asInt();
        int window = load.path("max_inflight").asInt();
        int rate = load.path("rate").asInt();
        boolean burst = load.path("burst").asBoolean();
        long[] next = new long[load.path("first").size()];
        for (int i = 0; i < next.length; i++) {
            next[i] = load.path("first").get(i).asLong();
        }
        LinkedBlockingQueue<SendResult> results = new LinkedBlockingQueue<>();
        // Idempotence and acks=all are the defaults. Raise the timeouts so that no record expires.
        try (KafkaProducer<byte[], byte[]> producer = Records.producer(request,
                "linger.ms", "5", "delivery.timeout.ms", String.valueOf(Integer.MAX_VALUE),
                "max.block.ms", String.valueOf(Integer.MAX_VALUE), "reconnect.backoff.max.ms", "500",
                "retry.backoff.max.ms", "500")) {
            if (load.path("transactional").asBoolean()) {
                transact(producer, request, next, stop, emit);
            }
            long start = System.nanoTime();
            long interval = rate > 0 ? 1_000_000_000L / rate : 0;
            long sent = 0;
            int inFlight = 0;
            long drainUntil = 0;
            while (!stop.get() || inFlight > 0) {
                if (stop.get()) {
                    drainUntil = drainUntil == 0 ? System.nanoTime() + DRAIN_TIMEOUT_NANOS : drainUntil;
                    if (System.nanoTime() > drainUntil) {
                        producer.close(Duration.ZERO);
                        throw new IllegalStateException("load: " + inFlight + " records unacknowledged");
                    }
                }
                while (!stop.get() && inFlight < window
                        && (System.nanoTime() - start >= sent * interval || burst && sent % next.length != 0)) {
                    int partition = (int) (sent % next.length);
                    long sequence = next[partition]++;
                    byte[] value = value(name, partition, sequence, size);
                    producer.send(new ProducerRecord<>(topic, partition, null, value), (metadata, error) ->
                            results.add(new SendResult(partition, sequence, error == null ? metadata.offset() : -1, error)));
                    sent++;
                    inFlight++;
                    long late = System.nanoTime() - start - sent * interval;
                    if (late > 100_000_000L) {
                        start += late;
                    }
                }
                List<SendResult> batch = new ArrayList<>();
                SendResult first = results.poll(burst ? 10 : 1, TimeUnit.MILLISECONDS);
                if (first != null) {
                    batch.add(first);
                    results.drainTo(batch);
                    inFlight -= batch.size();
                    report(batch, emit);
                } else if (interval > 0 && inFlight < window) {
                    LockSupport.parkNanos(Math.min(1_000_000L, Math.max(0, start + sent * interval - System.nanoTime())));
                }
            }
        }
        ArrayNode out = response.putArray("next");
        for (long n : next) {
            out.add(n);
        }
    }

    /** Commits transactions with one record for each partition until stop is set. */
    private static void transact(KafkaProducer<byte[], byte[]> producer, JsonNode request, long[] next, AtomicBoolean stop,
            Consumer<ObjectNode> emit) throws Exception {
        JsonNode load = request.path("load");
        long interval = next.length * 1_000_000_000L / Math.max(1, load.path("rate").asInt());
        producer.initTransactions();
        while (!stop.get()) {
            long due = System.nanoTime() + interval;
            producer.beginTransaction();
            List<Future<RecordMetadata>> sent = new ArrayList<>();
            for (int p = 0; p < next.length; p++) {
                byte[] value = value(load.path("name").asText(), p, next[p], load.path("size").asInt());
                sent.add(producer.send(new ProducerRecord<>(request.path("topic").asText(), p, null, value)));
            }
            // Without a flush, a sender thread that is short of CPU time can send the commit before the records.
            producer.flush();
            producer.commitTransaction();
            List<SendResult> batch = new ArrayList<>();
            for (int p = 0; p < next.length; p++) {
                batch.add(new SendResult(p, next[p]++, sent.get(p).get().offset(), null));
            }
            report(batch, emit);
            TimeUnit.NANOSECONDS.sleep(due - System.nanoTime());
        }
    }

    private static void report(List<SendResult> batch, Consumer<ObjectNode> emit) {
        ObjectNode event = Agent.JSON.createObjectNode();
        ArrayNode acks = event.putArray("acks");
        for (SendResult a : batch) {
            if (a.error == null) {
                acks.addObject().put("p", a.partition).put("s", a.sequence).put("o", a.offset);
            } else {
                emit.accept(Agent.JSON.createObjectNode()
                        .put("failed", "partition " + a.partition + " sequence " + a.sequence + ": " + a.error)
                        .put("code", Errors.forException(a.error).code()));
            }
        }
        if (!acks.isEmpty()) {
            emit.accept(event);
        }
    }

    /** Matches LoadValue in the Go package agent. */
    private static byte[] value(String name, int partition, long sequence, int size) {
        StringBuilder b = new StringBuilder(size);
        b.append(name).append('/').append(partition).append('/').append(sequence).append('/');
        while (b.length() < size) {
            b.append((char) ('a' + b.length() % 26));
        }
        return b.toString().getBytes(StandardCharsets.US_ASCII);
    }
}
