package kafkaproto

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
)

// An empty request in any supported version must get a response that decodes.
func TestAdminAPIsSupportEveryVersion(t *testing.T) {
	h := newBrokerHarness(t, nil)
	for _, a := range adminAPIs() {
		for v := a.min; v <= a.max; v++ {
			req := kmsg.RequestForKey(a.key)
			req.SetVersion(v)
			if p, ok := req.(*kmsg.InitProducerIDRequest); ok {
				p.ProducerID, p.ProducerEpoch = -1, -1
			}
			if resp := h.roundTrip(req); resp.GetVersion() != v {
				t.Errorf("%s v%d: response has version %d", a.name, v, resp.GetVersion())
			}
		}
	}
}

// An empty request in any supported version must get a response that decodes.
func TestOperatorAPIsSupportEveryVersion(t *testing.T) {
	h := newBrokerHarness(t, nil)
	for _, a := range operatorAPIs() {
		for v := a.min; v <= a.max; v++ {
			req := kmsg.RequestForKey(a.key)
			req.SetVersion(v)
			if resp := h.roundTrip(req); resp.GetVersion() != v {
				t.Errorf("%s v%d: response has version %d", a.name, v, resp.GetVersion())
			}
		}
	}
}

func TestGroupAPIsSupportEveryVersion(t *testing.T) {
	h, _ := newGroupHarness(t, nil)
	c := h.dial()
	for _, a := range groupAPIs() {
		for v := a.min; v <= a.max; v++ {
			req := kmsg.RequestForKey(a.key)
			req.SetVersion(v)
			if resp := c.roundTrip(req); resp.GetVersion() != v {
				t.Errorf("%s v%d: response has version %d", a.name, v, resp.GetVersion())
			}
		}
	}
}

func TestGroupAPIsDisabledWithoutCoordinator(t *testing.T) {
	h := newHarness(t, nil)
	resp := h.dial().roundTrip(kmsg.NewPtrApiVersionsRequest()).(*kmsg.ApiVersionsResponse)
	if len(resp.ApiKeys) == 0 {
		t.Fatalf("no API is advertised: %+v", resp)
	}
	for _, k := range resp.ApiKeys {
		for _, a := range groupAPIs() {
			if k.ApiKey == a.key {
				t.Errorf("%s is advertised without a coordinator", a.name)
			}
		}
	}
	c := h.dial()
	c.send(withVersion(kmsg.NewPtrJoinGroupRequest(), 5))
	c.wantClosed()
}

// kafkaRanges holds the version range that Apache Kafka 4.4 advertises for each API key that Felix supports.
var kafkaRanges = map[int16][2]int16{
	0: {0, 13}, 1: {4, 18}, 2: {1, 11}, 3: {0, 13}, 8: {2, 10}, 9: {1, 10}, 10: {0, 6}, 11: {0, 9}, 12: {0, 4},
	13: {0, 5}, 14: {0, 5}, 68: {0, 1}, 69: {0, 1},
	76: {1, 1}, 77: {1, 1}, 78: {1, 2}, 79: {1, 2}, 90: {0, 1}, 91: {0, 0}, 92: {0, 0},
	15: {0, 6}, 16: {0, 5}, 17: {0, 1}, 18: {0, 5}, 19: {2, 7}, 20: {1, 6}, 21: {0, 2}, 22: {0, 5},
	23: {2, 4}, 29: {1, 3}, 30: {1, 3}, 31: {1, 3}, 34: {1, 2}, 38: {1, 3}, 39: {1, 2}, 40: {1, 2}, 41: {1, 3},
	43: {0, 2}, 45: {0, 1},
	46: {0, 0}, 48: {0, 1}, 49: {0, 1}, 50: {0, 0}, 51: {0, 0}, 55: {0, 2}, 57: {0, 2}, 74: {0, 1},
	32: {1, 4}, 33: {0, 2}, 35: {1, 5}, 36: {0, 2}, 37: {0, 3}, 42: {0, 3}, 44: {0, 1}, 47: {0, 0}, 60: {0, 2},
	61: {0, 0}, 75: {0, 0},
	25: {0, 4}, 26: {0, 5}, 27: {1, 2}, 65: {0, 0}, 66: {0, 2},
	28: {0, 6}, 88: {0, 1}, 89: {0, 1},
	24: {0, 3}, // Kafka also has versions 4 and 5, which only its brokers may send
}

func TestVersionRangesCoverKafka(t *testing.T) {
	for _, rows := range servedAPIs(true) {
		for _, a := range rows {
			want, ok := kafkaRanges[a.key]
			if !ok {
				t.Errorf("%s is not in Kafka's table", a.name)
				continue
			}
			if a.advertisedMin() > want[0] || a.max != want[1] || a.advertisedMin() > a.min {
				t.Errorf("%s: advertised %d to %d, served from %d; Kafka %d to %d",
					a.name, a.advertisedMin(), a.max, a.min, want[0], want[1])
			}
		}
	}
}

// Sarama 1.38 sends these versions with its default settings, without asking which ones the server supports.
func TestVersionsOfOldClientsAreServed(t *testing.T) {
	h, _ := newGroupHarness(t, nil)
	for key, version := range map[kmsg.Key]int16{
		kmsg.OffsetCommit: 1, kmsg.DescribeLogDirs: 0, kmsg.DescribeACLs: 0, kmsg.CreateACLs: 0, kmsg.DeleteACLs: 0,
	} {
		if !h.srv.apis.find(int16(key)).supports(version) {
			t.Errorf("%s v%d is not served", key.Name(), version)
		}
	}
}

func TestUnsupportedVersionWarningIdentifiesTheClient(t *testing.T) {
	core, logs := observer.New(zap.WarnLevel)
	h := newHarness(t, func(o *Options) { o.Logger = zap.New(core) })
	const attempts = 30
	for range attempts {
		c := h.dial()
		c.send(withVersion(kmsg.NewPtrProduceRequest(), 2))
		c.wantClosed()
	}
	warnings := logs.FilterMessageSnippet("unsupported request version").All()
	if len(warnings) == 0 || len(warnings) == attempts {
		t.Fatalf("%d warnings for %d requests", len(warnings), attempts)
	}
	got := warnings[0].ContextMap()
	if got["client_id"] != "test" || got["api"] != "Produce" || got["oldest_version"] != int16(3) {
		t.Errorf("got %v", got)
	}
}
