package clients

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/felixlog/felix/compat/clients/agent"
	"github.com/felixlog/felix/compat/clients/driver"
	"github.com/felixlog/felix/internal/testutil"
)

func TestCreateTopic(t *testing.T) {
	forEachClient(t, "topics", func(t *testing.T, c *driver.Client) {
		if c.Features.NoAdmin {
			skipUnsupported(t, "topics", c, driver.NoAdmin)
		}
		topic := fmt.Sprintf("clients.t%d-created", nameCounter.Add(1))
		call(t, c, agent.Request{Op: agent.OpCreate, Topic: topic, Partitions: 2, Config: map[string]string{"retention.ms": "1000000"}})
		testutil.EventuallyWithin(t, 10*time.Second, "the created topic is listed with 2 partitions", func() bool {
			m := call(t, c, agent.Request{Op: agent.OpMetadata, Topic: topic}).Metadata
			return len(m.Topics) == 1 && m.Topics[0].Error == "" && len(m.Topics[0].Partitions) == 2
		})
		_, err := tryCall(t, c, agent.Request{Op: agent.OpCreate, Topic: topic, Partitions: 2})
		var callErr *driver.CallError
		if !errors.As(err, &callErr) || callErr.Code != 36 {
			t.Errorf("second creation: %v, want error 36", err)
		}
	})
}

// TestAdmin alters a topic config, manages a group and deletes a topic with each admin client.
func TestAdmin(t *testing.T) {
	groups := false
	t.Run("groups-served", func(t *testing.T) {
		requireGroups(t)
		groups = true
	})
	for _, c := range capableClients("admin", adminLimitation) {
		forClient(t, "admin", c, func(t *testing.T, c *driver.Client) {
			topic := newTopic(t, 1, nil)
			if res, ok := callAdmin(t, c, agent.Request{Op: agent.OpAlter, Topic: topic, Config: map[string]string{"retention.ms": "7200000"}}); ok && res.Done {
				testutil.EventuallyWithin(t, 10*time.Second, "the altered config is shown", func() bool {
					res, ok := callAdmin(t, c, agent.Request{Op: agent.OpConfigs, Topic: topic})
					return !ok || res.Values["retention.ms"] == "7200000"
				})
			}
			if groups {
				checkGroupAdmin(t, c, topic)
			}
			if _, ok := callAdmin(t, c, agent.Request{Op: agent.OpDelete, Topic: topic}); ok {
				testutil.EventuallyWithin(t, 10*time.Second, "the deleted topic is gone", func() bool {
					m := call(t, client(t, "franz-go"), agent.Request{Op: agent.OpMetadata}).Metadata
					return !slices.ContainsFunc(m.Topics, func(listed agent.Topic) bool { return listed.Name == topic })
				})
			}
		})
	}
}

// adminLimitation returns the reason that a client cannot run the admin tests, or "" if it can.
func adminLimitation(f driver.Features) string {
	if f.NoAdmin {
		return driver.NoAdmin
	}
	return ""
}

// checkGroupAdmin lists and describes a group, and checks that it can be deleted only when empty.
func checkGroupAdmin(t *testing.T, c *driver.Client, topic string) {
	t.Helper()
	name := groupName("admin", c)
	g := agent.Group{ID: name, Commit: true, SessionMS: sessionMS}
	values := produceRound(t, topic, "admin", 1)
	var m *member
	switch {
	case c.Features.OldSubscriptions:
		suite.results.RecordLimitation("admin", c.Name, "cannot describe groups with subscriptions newer than version 1")
		m = joinInNewProcess(t, c.Name, topic, g)
	case c.Name == "franz-go":
		m = join(t, client(t, "java"), topic, g)
	default:
		m = join(t, client(t, "franz-go"), topic, g)
	}
	waitForValues(t, values, true, m)
	group := &agent.Group{ID: name}
	if res, ok := callAdmin(t, c, agent.Request{Op: agent.OpGroups}); ok {
		if !slices.ContainsFunc(res.Groups, func(g agent.GroupInfo) bool { return g.ID == name }) {
			t.Errorf("%s is not among %d groups", name, len(res.Groups))
		}
	}
	if res, ok := callAdmin(t, c, agent.Request{Op: agent.OpDescribe, Group: group}); ok {
		if len(res.Groups) != 1 || res.Groups[0].ID != name || len(res.Groups[0].Members) != 1 {
			t.Errorf("described as %+v, want one group with one member", res.Groups)
		}
	}
	if code, unsupported := deleteGroup(t, c, group); !unsupported && code != 68 {
		t.Errorf("deletion of a group with a member: error %d, want 68", code)
	}
	m.leave(t)
	if code, unsupported := deleteGroup(t, c, group); !unsupported && code != 0 {
		t.Errorf("deletion of an empty group: error %d, want none", code)
	}
}

func deleteGroup(t *testing.T, c *driver.Client, group *agent.Group) (code int, unsupported bool) {
	t.Helper()
	_, err := tryCall(t, c, agent.Request{Op: agent.OpDeleteGroup, Group: group})
	if err == nil {
		return 0, false
	}
	if code, unsupported = errorCode(err); unsupported {
		suite.results.RecordLimitation("admin", c.Name, "no API for "+agent.OpDeleteGroup)
	}
	return code, unsupported
}

// callAdmin runs an admin operation. ok is false if the library does not support it. Other errors fail the test.
func callAdmin(t *testing.T, c *driver.Client, req agent.Request) (res agent.Response, ok bool) {
	t.Helper()
	res, err := tryCall(t, c, req)
	if _, unsupported := errorCode(err); unsupported {
		suite.results.RecordLimitation("admin", c.Name, "no API for "+req.Op)
		return res, false
	}
	if err != nil {
		t.Fatal(err)
	}
	return res, true
}

// TestJavaAdmin checks the results of the admin client calls made by Admin.java.
func TestJavaAdmin(t *testing.T) {
	forClient(t, "admin", client(t, "java"), func(t *testing.T, c *driver.Client) {
		topic := fmt.Sprintf("clients.t%d-admin", nameCounter.Add(1))
		checkValues(t, call(t, c, agent.Request{Op: "java.admin", Topic: topic, Partition: 1}).Values, map[string]string{
			"create.partitions":          "2",
			"create.replication":         "1",
			"create.config.retention.ms": "3600000",
			"create.config.count>20":     "true",
			"create.again":               "TOPIC_ALREADY_EXISTS",
			"create.bad-config":          "INVALID_CONFIG",
			"create.bad-replication":     "INVALID_REPLICATION_FACTOR",
			"describe.retention.ms":      "3600000 DYNAMIC_TOPIC_CONFIG",
			"describe.cleanup.policy":    "delete DEFAULT_CONFIG",
			"alter.retention.ms":         "7200000 DYNAMIC_TOPIC_CONFIG",
			"alter.cleanup.policy":       "delete,compact DYNAMIC_TOPIC_CONFIG",
			"reset.retention.ms":         "604800000 DEFAULT_CONFIG",
			"reset.cleanup.policy":       "delete",
			"alter.bad-name":             "INVALID_CONFIG",
			"alter.bad-value":            "INVALID_CONFIG",
		})
		var records []agent.Record
		for i := range 10 {
			records = append(records, agent.Record{Value: fmt.Appendf(nil, "%d", i), Timestamp: time.Now().UnixMilli() - 1000 + int64(i)})
		}
		call(t, c, agent.Request{Op: agent.OpProduce, Topic: topic, Records: records})
		checkValues(t, call(t, c, agent.Request{Op: "java.admin", Topic: topic, Partition: 2}).Values, map[string]string{
			"cluster.nodes":                strconv.Itoa(len(suite.brokers)),
			"cluster.controller-is-a-node": "true",
			"cluster.has-id":               "true",
			"topic.partitions":             "2",
			"topic.has-id":                 "true",
			"topic.internal":               "false",
			"topic.missing":                "UNKNOWN_TOPIC_OR_PARTITION",
			"topics.listed":                "true",
			"logdirs.size>0":               "true",
			"producers.count":              "1",
			"producers.last-sequence":      "9",
			"producers.epoch":              "0",
			"producers.transaction":        "OptionalLong.empty",
			"delete-records.low-watermark": "4",
			"delete-records.beyond":        "OFFSET_OUT_OF_RANGE",
			"offsets.earliest":             "4",
			"offsets.latest":               "10",
			"offsets.max-timestamp":        "9",
			"grow.fewer":                   "INVALID_PARTITIONS",
			"grow.partitions":              "5",
			"delete.listed":                "false",
			"delete.again":                 "UNKNOWN_TOPIC_OR_PARTITION",
		})
	})
}

// checkValues reports each difference between got and want.
func checkValues(t *testing.T, got, want map[string]string) {
	t.Helper()
	for name, value := range want {
		if got[name] != value {
			t.Errorf("%s: %q, want %q", name, got[name], value)
		}
	}
	for name := range got {
		if _, ok := want[name]; !ok {
			t.Errorf("unexpected result %s = %q", name, got[name])
		}
	}
}
