package server

import (
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/felixlog/felix/log/recordbatch"
)

func TestSecondBatchCannotOvertakeRejectedFirstBatch(t *testing.T) {
	n := startTestNode(t, t.TempDir())
	c := newKafkaClient(t, n.Addrs().Kafka, kgo.MaxVersions(kversion.V3_0_0()), kgo.ConnIdleTimeout(10*testTimeout))
	for topic, size := range map[string]int{"small": 1, "large": 200 << 10} {
		send := func(producer int64, sequence int32, want int16) {
			t.Helper()
			b := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{
				Producer: &recordbatch.Producer{ID: producer, BaseSequence: sequence},
			})
			b.Append(time.Now().UnixMilli(), nil, make([]byte, size))
			batch, err := b.Build()
			if err != nil {
				t.Fatal(err)
			}
			req := kmsg.ProduceRequest{Acks: -1, Topics: []kmsg.ProduceRequestTopic{
				{Topic: topic, Partitions: []kmsg.ProduceRequestTopicPartition{{Records: batch}}},
			}}
			resp, err := req.RequestWith(t.Context(), c.SeedBrokers()[0])
			if err != nil {
				t.Fatal(err)
			}
			if got := resp.Topics[0].Partitions[0].ErrorCode; got != want {
				t.Errorf("%s: producer %d, sequence %d: error %d, want %d", topic, producer, sequence, got, want)
			}
		}
		send(700, 0, kerr.UnknownTopicOrPartition.Code)
		produce(t, newKafkaClient(t, n.Addrs().Kafka), topic, 1) // creates the topic
		send(700, 1, kerr.OutOfOrderSequenceNumber.Code)
		send(701, 5, 0) // other unknown producers may start at any sequence
		send(700, 0, 0)
		send(700, 1, 0)
	}
}

// describeBroker returns the node's broker configs by name.
func (s *securedNode) describeBroker() map[string]kmsg.DescribeConfigsResponseResourceConfig {
	req := s.request(kmsg.DescribeConfigs, 4,
		"ResourceType", 4, "ResourceName", fmt.Sprint(s.broker.Self()), "ConfigNames", nil)
	configs := map[string]kmsg.DescribeConfigsResponseResourceConfig{}
	for _, c := range s.addAdmin("default").want(req, 0).(*kmsg.DescribeConfigsResponse).Resources[0].Configs {
		configs[c.Name] = c
	}
	return configs
}

func TestBrokerConfigsReportTheNodesSettings(t *testing.T) {
	cases := []struct{ config, variable, want string }{
		{"connections.max.reauth.ms", "FELIX_KAFKA_CONNECTIONS_MAX_REAUTH_MS=900001", "900001"},
		{"group.max.session.timeout.ms", "FELIX_KAFKA_GROUP_MAX_SESSION_TIMEOUT_MS=70000", "70000"},
		{"group.max.size", "FELIX_KAFKA_GROUP_MAX_SIZE=12", "12"},
		{"group.min.session.timeout.ms", "FELIX_KAFKA_GROUP_MIN_SESSION_TIMEOUT_MS=7000", "7000"},
		{"group.share.delivery.count.limit", "FELIX_GROUP_MAX_ATTEMPTS=9", "9"},
		{"group.share.partition.max.record.locks", "FELIX_GROUP_MAX_IN_FLIGHT=300", "300"},
		{"group.share.record.lock.duration.ms", "FELIX_GROUP_VISIBILITY_TIMEOUT_MS=8000", "8000"},
		{"log.retention.check.interval.ms", "FELIX_DURABLE_RETENTION_INTERVAL_SECONDS=11", "11000"},
		{"log.retention.hours", "FELIX_DURABLE_RETENTION_SECONDS=7200", "2"},
		{"offset.metadata.max.bytes", "FELIX_KAFKA_OFFSET_METADATA_MAX_BYTES=100", "100"},
		{"offsets.commit.timeout.ms", "FELIX_KAFKA_OFFSETS_COMMIT_TIMEOUT_MS=4000", "4000"},
		{"offsets.retention.check.interval.ms", "FELIX_KAFKA_OFFSETS_RETENTION_CHECK_INTERVAL_MS=9000", "9000"},
		{"offsets.retention.minutes", "FELIX_KAFKA_OFFSETS_RETENTION_MINUTES=90", "90"},
		{"producer.id.expiration.ms", "FELIX_PRODUCER_EXPIRY_SECONDS=3600", "3600000"},
		{"transaction.max.timeout.ms", "FELIX_KAFKA_TRANSACTION_MAX_TIMEOUT_MS=60000", "60000"},
		{"transactional.id.expiration.ms", "FELIX_KAFKA_TRANSACTIONAL_ID_EXPIRATION_MS=800000", "800000"},
	}
	var environ []string
	for _, c := range cases {
		environ = append(environ, c.variable)
	}
	unchanged, changed := startSecuredNode(t).describeBroker(), startSecuredNode(t, environ...).describeBroker()
	for _, c := range cases {
		if got := unchanged[c.config]; got.Source != kmsg.ConfigSourceDefaultConfig {
			t.Fatalf("the default of %s has source %v", c.config, got.Source)
		}
		if got := changed[c.config]; *got.Value != c.want || got.Source != kmsg.ConfigSourceStaticBrokerConfig {
			t.Errorf("with %s, %s is %s from %v, want %s", c.variable, c.config, *got.Value, got.Source, c.want)
		}
	}
}
