package io.felixlog.compat.streams;

import java.time.Duration;
import org.apache.kafka.common.serialization.Serde;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Grouped;
import org.apache.kafka.streams.kstream.JoinWindows;
import org.apache.kafka.streams.kstream.Joined;
import org.apache.kafka.streams.kstream.KStream;
import org.apache.kafka.streams.kstream.KTable;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.kstream.Repartitioned;
import org.apache.kafka.streams.kstream.SessionWindows;
import org.apache.kafka.streams.kstream.StreamJoined;
import org.apache.kafka.streams.kstream.Suppressed;
import org.apache.kafka.streams.kstream.TimeWindows;

/** Operators that need many kinds of internal topic. They read the topics orders, payments, customers and regions. */
final class Joins {
    private static final Serde<String> TEXT = Serdes.String();
    private static final Duration WINDOW = Duration.ofMinutes(5);

    private Joins() {}

    static void addTo(StreamsBuilder builder) {
        Consumed<String, String> consumed = Consumed.with(TEXT, TEXT);
        KStream<String, String> orders = builder.stream("orders", consumed).selectKey((key, value) -> value);
        KTable<String, String> customers = builder.table("customers", consumed, Materialized.as("customers"));

        orders.outerJoin(builder.stream("payments", consumed), (order, payment) -> order + payment,
                        JoinWindows.ofTimeDifferenceWithNoGrace(WINDOW), StreamJoined.with(TEXT, TEXT, TEXT))
                .groupBy((key, value) -> value, Grouped.with(TEXT, TEXT))
                .windowedBy(TimeWindows.ofSizeAndGrace(WINDOW, WINDOW))
                .count()
                .suppress(Suppressed.untilWindowCloses(Suppressed.BufferConfig.unbounded()));
        orders.join(customers, String::concat, Joined.with(TEXT, TEXT, TEXT))
                .repartition(Repartitioned.with(TEXT, TEXT).withNumberOfPartitions(5))
                .groupByKey()
                .windowedBy(SessionWindows.ofInactivityGapWithNoGrace(WINDOW))
                .count();
        customers.join(builder.table("regions", consumed), customer -> customer, String::concat,
                Materialized.with(TEXT, TEXT));
    }
}
