package mirror

import (
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

func metadataOf(names ...string) *kmsg.MetadataResponse {
	resp := &kmsg.MetadataResponse{Version: 12, Brokers: []kmsg.MetadataResponseBroker{{Host: "a", Port: 1}}}
	for _, name := range names {
		resp.Topics = append(resp.Topics,
			kmsg.MetadataResponseTopic{Topic: &name, Partitions: make([]kmsg.MetadataResponseTopicPartition, 1)})
	}
	return resp
}

func TestPatternsSelectWholeNamesAndNeverInternalTopics(t *testing.T) {
	resp := metadataOf("orders", "orders-eu", "my-orders", "shop.a", "shop.tmp", "shop/b", "__consumer_offsets")
	m := &metadata.Mirror{Topics: []string{"orders", "shop.*", "__.*"}, ExcludeTopics: []string{".*tmp"}}
	d, err := selectTopics(t.Context(), resp, metadata.NewImage(nil), m)
	if err != nil {
		t.Fatal(err)
	}
	got := outcomes(d)
	if want := []string{"orders", "shop.a", "not __consumer_offsets", "not shop/b"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestNameWithTwoUnderscoresNeedsAPatternThatBeginsWithThem(t *testing.T) {
	resp := metadataOf("_schemas", "__canary", "__mine")
	for _, test := range []struct{ patterns, want []string }{
		{nil, []string{"_schemas", "not __canary", "not __mine"}},
		{[]string{"_.*"}, []string{"_schemas", "not __canary", "not __mine"}},
		{[]string{".*", "__m.*"}, []string{"__mine", "_schemas", "not __canary"}},
	} {
		d, err := selectTopics(t.Context(), resp, metadata.NewImage(nil), &metadata.Mirror{Topics: test.patterns})
		if err != nil {
			t.Fatal(err)
		}
		if got := outcomes(d); !slices.Equal(got, test.want) {
			t.Errorf("%q: got %q, want %q", test.patterns, got, test.want)
		}
	}
}

func TestSchemaValidationIsCopiedOnlyWithTheRegistry(t *testing.T) {
	configs := []kmsg.DescribeConfigsResponseResourceConfig{
		{Name: kafkaconfig.ValueSchemaValidation, Value: new("true"), Source: kmsg.ConfigSourceDynamicTopicConfig},
		{Name: kafkaconfig.ValueSubjectStrategy, Value: new("RecordNameStrategy"), Source: kmsg.ConfigSourceDynamicTopicConfig},
		{Name: "cleanup.policy", Value: new("compact"), Source: kmsg.ConfigSourceDynamicTopicConfig},
	}
	// No config needs the latest version, so these stand in.
	for _, c := range configs[:2] {
		def := kafkaconfig.TopicConfigByName(c.Name)
		def.Since = uint32(metadata.MetadataV4)
		t.Cleanup(func() { def.Since = 0 })
	}
	for _, c := range []struct {
		registry string
		version  metadata.MetadataVersion
		skipped  string // a part of the reason
	}{
		{"http://source", metadata.MetadataV4, ""},
		{"", metadata.MetadataV4, "schema registry"},
		{"http://source", metadata.MetadataV3, metadata.MetadataV4.FinalizeCommand()},
	} {
		b := metadata.NewBuilder(metadata.NewImage(nil))
		b.SetMetadataVersion(c.version)
		m := &metadata.Mirror{Registry: metadata.MirrorRegistry{URL: c.registry}}
		d, err := selectTopics(t.Context(), metadataOf("orders"), b.Build(1), m)
		if err != nil {
			t.Fatal(err)
		}
		copied := d.selectConfigs("orders", configs)
		if c.skipped == "" && len(copied) != 3 ||
			c.skipped != "" && (len(copied) != 1 || len(d.skipped) != 2 || !strings.Contains(d.skipped[0].Reason, c.skipped)) {
			t.Errorf("%+v: copied %v, and skipped %v", c, copied, d.skipped)
		}
	}
}

func outcomes(d *discovery) (list []string) {
	for _, topic := range d.topics {
		list = append(list, topic.name)
	}
	for _, s := range d.skipped {
		list = append(list, "not "+s.Topic)
	}
	return list
}

func FuzzMetadataAndConfigs(f *testing.F) {
	configs := kmsg.DescribeConfigsResponse{Version: 4, Resources: []kmsg.DescribeConfigsResponseResource{{
		Configs: []kmsg.DescribeConfigsResponseResourceConfig{{Name: "retention.ms", Value: new("5")}},
	}}}
	f.Add(metadataOf("orders", "a.b").AppendTo(nil), configs.AppendTo(nil))
	f.Fuzz(func(t *testing.T, topics, configs []byte) {
		resp, described := kmsg.MetadataResponse{Version: 12}, kmsg.DescribeConfigsResponse{Version: 4}
		if resp.ReadFrom(topics) != nil || described.ReadFrom(configs) != nil {
			return
		}
		d, err := selectTopics(t.Context(), &resp, metadata.NewImage(nil), &metadata.Mirror{})
		if err != nil {
			t.Fatal(err)
		}
		for _, topic := range d.topics {
			if err := metadata.ValidateTopicName(topic.name); err != nil {
				t.Fatal(err)
			}
			_, _ = newLeaderTable(&resp).route(topicPartition{topic: topic.name}, ids.TopicID{1})
		}
		for _, r := range described.Resources {
			for name := range d.selectConfigs("orders", r.Configs) {
				if !metadata.IsMirroredConfig(name) {
					t.Fatalf("copied %s", name)
				}
			}
		}
	})
}

func TestRedpandasConfigsAreUnderstood(t *testing.T) {
	for mode, want := range map[string]bool{"local": false, "unset": true, "tiered": true, "cloud": true} {
		configs := []kmsg.DescribeConfigsResponseResourceConfig{
			{Name: "delete.retention.ms", Value: new("-1"), Source: kmsg.ConfigSourceDefaultConfig},
			{Name: redpandaStorageMode, Value: &mode},
			{Name: "redpanda.remote.write", Value: new(strconv.FormatBool(mode == "local" || mode == "unset"))},
		}
		d := new(discovery)
		if got := d.selectConfigs("orders", configs)["delete.retention.ms"]; got != "9223372036854775807" {
			t.Errorf("tombstones are kept for %s ms", got)
		}
		if isTiered(configs) != want || !strings.Contains(d.skipped[0].Reason, "tiered storage") {
			t.Errorf("mode %s: tiered is %t, and the status has %+v", mode, !want, d.skipped)
		}
	}
}

func TestSourceWithAnOldProtocolIsRejectedWithTheVersionThatItNeeds(t *testing.T) {
	for _, old := range []kmsg.Key{kmsg.Fetch, kmsg.Metadata} {
		runFixture(t, []string{"orders"}, func(f *fixture) {
			f.source.Change(func() {
				f.source.Intercept = func(_ kmsg.Request, next func() kmsg.Response) kmsg.Response {
					resp := next()
					if versions, ok := resp.(*kmsg.ApiVersionsResponse); ok {
						for i, k := range versions.ApiKeys {
							if k.ApiKey == old.Int16() {
								versions.ApiKeys[i].MaxVersion = 6
							}
						}
					}
					return resp
				}
			})
			m := &metadata.Mirror{Tenant: testTenant, Source: metadata.MirrorSource{Addrs: []string{f.source.Addr}}}
			_, err := New(memnet.Context(f.t), f.opts).Check(f.t.Context(), m)
			if err == nil || !strings.Contains(err.Error(), "Kafka 2.1") {
				t.Errorf("with %s version 6, got %v", old.Name(), err)
			}
		})
	}
}

// felixctl compares the text, and would otherwise report __consumer_offsets as left behind.
func TestInternalTopicsAreSkippedWithTheReasonThatOlderReleasesKnow(t *testing.T) {
	const want = "it is an internal topic, or its name begins with __ and no matching pattern does"
	d, err := selectTopics(t.Context(), metadataOf("__consumer_offsets"), metadata.NewImage(nil), new(metadata.Mirror))
	if err != nil || len(d.skipped) != 1 || d.skipped[0].Reason != want {
		t.Errorf("got %+v, %v", d, err)
	}
}
