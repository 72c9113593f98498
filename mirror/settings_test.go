package mirror

import (
	"maps"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/mirror/internal/mirrortest"
	"github.com/felixlog/felix/mirror/mirrortypes"
)

// expectOmitted checks that a dry run has a finding about settings with text, or none if that is empty.
func (f *fixture) expectOmitted(text string) {
	f.t.Helper()
	check := f.service.CheckStop(f.t.Context(), f.meta.Image(), f.mirror(), mirrortypes.Stop{})
	found := slices.DeleteFunc(check.Findings, func(f mirrortypes.MirrorFinding) bool {
		return f.Kind != mirrortypes.FindingSettings || !strings.Contains(f.Text, text)
	})
	if (len(found) == 0) != (text == "") {
		f.t.Errorf("the findings about settings are %+v, want %q", found, text)
	}
}

func TestSettingsOfAQueueStayUnlessTheSourceReportsOthers(t *testing.T) {
	runFixture(t, []string{"orders"}, func(f *fixture) {
		f.setSourceQueues("orders", "all", map[string]string{"q": "0"})
		f.start()
		f.wait(trackInterval)
		f.expectOmitted("not copied from Felix 0.4")
		const key = metadata.ConfigQueueSettings
		report := func(extent, value, wantOrder string) {
			f.t.Helper()
			f.source.Edit("orders", func(t *mirrortest.Topic) {
				t.Configs[key], t.Configs[key+".q"], t.Configs[metadata.ConfigGroups] = extent, value, "all"
				if value == "" {
					delete(t.Configs, key+".q")
					delete(t.Configs, metadata.ConfigQueuePositions+".q")
				}
			})
			f.wait(trackInterval)
			if got := metadata.QueueOrderOf(f.meta.Image(), f.topic("orders"), "q"); got != wantOrder {
				t.Errorf("after %s and %q, the order is %s", extent, value, got)
			}
		}
		report("all", "order=key", "key")
		f.expectOmitted("")
		report("all", "order=key&priority=3&dead_letters_denied=true", "key")
		f.expectOmitted("priority, which this cluster does not have")
		f.expectOmitted("has lost the permission")
		report("all", "%", "key")
		f.expectOmitted("malformed")
		report("some", "", "key")
		report("all", "", "none")
	})
}

func TestConfigsOfKafkasGroupsAreCopiedOrNamed(t *testing.T) {
	runFixture(t, []string{"orders"}, func(f *fixture) {
		var code int16
		f.source.Commit("g", "orders", 0)
		f.source.Change(func() {
			f.source.Intercept = func(_ kmsg.Request, next func() kmsg.Response) kmsg.Response {
				resp := next()
				if r, ok := resp.(*kmsg.ApiVersionsResponse); ok {
					r.ApiKeys = append(r.ApiKeys, kmsg.ApiVersionsResponseApiKey{ApiKey: kmsg.ConsumerGroupHeartbeat.Int16()})
				}
				if r, ok := resp.(*kmsg.DescribeConfigsResponse); ok && r.Resources[0].ResourceName == "g" {
					f.source.Change(func() { r.Resources[0].ErrorCode = code })
					r.Resources[0].Configs = []kmsg.DescribeConfigsResponseResourceConfig{
						{Name: metadata.ShareDeliveryLimit, Value: new("9"), Source: groupConfigSource},
						{Name: metadata.ShareMaxRecordLocks, Value: new("2000"), Source: kmsg.ConfigSourceDefaultConfig},
					}
				}
				return resp
			}
		})
		f.start()
		for _, c := range []struct {
			code    int16
			finding string
		}{
			{0, ""},
			{kerr.GroupAuthorizationFailed.Code, "DescribeConfigs"},
			{kerr.UnknownServerError.Code, "without its configs"},
			{kerr.RequestTimedOut.Code, "cannot be copied"},
		} {
			f.source.Change(func() { code = c.code })
			f.wait(configInterval + trackInterval)
			f.expectOmitted(c.finding)
			if got := f.meta.Image().GroupConfig(testTenant, "g").QueueSettings(); got != (metadata.QueueSettings{MaxAttempts: 9}) {
				t.Errorf("after error %d, the group has %+v", c.code, got)
			}
		}
	})
}

func FuzzDecodeSettings(f *testing.F) {
	f.Add("order=key&max_attempts=3")
	f.Fuzz(func(t *testing.T, text string) {
		values, err := decodeSettings(text)
		query := url.Values{}
		for name, value := range values {
			query.Set(name, value)
		}
		if again, _ := decodeSettings(query.Encode()); err == nil && !maps.Equal(again, values) {
			t.Errorf("got %q, and then %q", values, again)
		}
	})
}

func TestDryRunNamesThePausesOfSchedulesThatAreNotCopied(t *testing.T) {
	runWithSchedules(t, func(f *fixture, _ *scheduleSides) {
		f.start()
		f.wait(3 * trackInterval)
		f.expectOmitted("paused schedules of orders will tick here, because Felix 0.4")
		f.source.Edit("orders", func(t *mirrortest.Topic) {
			t.Configs[metadata.ConfigQueueSettings], t.Configs[metadata.ConfigGroups] = "all", "all"
		})
		f.wait(trackInterval)
		f.expectOmitted("")

		b := metadata.NewBuilder(metadata.NewImage(nil))
		b.SetMetadataVersion(metadata.MetadataV3)
		s := settingsCopy{image: b.Build(1)}
		s.checkPauses(f.topic("orders"), topicQueues{settings: topicSettings{extent: "all"}})
		if len(s.omitted) != 1 || !strings.Contains(s.omitted[0].Text, metadata.MetadataV4.FinalizeCommand()) {
			f.t.Errorf("before metadata version 4, got %+v", s.omitted)
		}
	})
}
