package integration

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

func settingsPath(queue string) string {
	return "/v1/tenants/default/namespaces/default/streams/jobs/queue-groups/" + queue + "/settings"
}

func (m *mirrorTarget) setQueue(queue, patch string) {
	m.t.Helper()
	m.call(http.MethodPatch, settingsPath(queue), json.RawMessage(patch))
}

// awaitSettings waits until the settings in effect for a queue on "jobs" are accepted.
func (m *mirrorTarget) awaitSettings(queue string, accept func(apitypes.QueueLimits) bool) {
	m.t.Helper()
	testutil.Within(m.t, time.Minute, func() error {
		var s apitypes.QueueSettings
		testutil.Must(m.t, json.Unmarshal(m.call(http.MethodGet, settingsPath(queue), nil), &s))
		if !accept(s.Effective) {
			return fmt.Errorf("queue %s has %+v", queue, s.Effective)
		}
		return nil
	})
}

// setGroupConfig removes the config if value is empty.
func (m *mirrorTarget) setGroupConfig(group, name, value string) error {
	config := kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: name, Value: &value}
	if value == "" {
		config.Op = kmsg.IncrementalAlterConfigOpDelete
	}
	req := &kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: group,
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{config},
	}}}
	resp, err := req.RequestWith(m.t.Context(), m.kafka())
	if err != nil {
		return err
	}
	return kerr.ErrorForCode(resp.Resources[0].ErrorCode)
}

func TestPromotedQueueHasTheSettingsOfItsSource(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		source, ctx := startTarget(t, 1), t.Context()
		for _, topic := range []string{"jobs", "failed", "private"} {
			source.createLocal(topic)
		}
		source.setQueue("w", `{"order":"key","max_attempts":50,"max_in_flight":9,"dead_letter_topic":"failed"}`)
		source.setQueue("other", `{"max_attempts":7,"dead_letter_topic":"private"}`)
		source.runJobs("w")
		for range 3 {
			testutil.Must(t, source.kafka().ProduceSync(ctx, &kgo.Record{Topic: "jobs", Key: []byte("k")}).FirstErr())
		}
		m := startTarget(t, 3)
		m.createLocal("private")
		m.create(source.nodes[0].Addrs().Kafka, apitypes.MirrorSettings{Exclude: &[]string{"private"}})
		m.awaitEnd("jobs", 4)
		m.awaitSettings("other", func(s apitypes.QueueLimits) bool { return s.MaxAttempts == 7 && s.DeadLetterTopic == "" })
		omits := func(f apitypes.MirrorFinding) bool { return strings.Contains(f.Text, "is copied without") }
		m.awaitFindings("promote", apitypes.MirrorPromoteRequest{}, omits, "the dead-letter topic private")

		source.setQueue("w", `{"max_in_flight":null,"visibility_ms":600000}`)
		m.promote(time.Minute)
		m.awaitState("jobs", apitypes.MirrorStopped)
		m.awaitSettings("w", func(s apitypes.QueueLimits) bool {
			return s.MaxAttempts == 50 && s.MaxInFlight != 9 && s.VisibilityMs == 600000 && s.DeadLetterTopic == "failed"
		})
		q := m.native().Queue(client.Stream{Name: "jobs"}, "w")
		if got, err := q.Poll(ctx, 0, client.PollOptions{MaxJobs: 10}); err != nil || len(got) != 1 {
			t.Errorf("got %d jobs of one key, and %v", len(got), err)
		}
		m.setQueue("w", `{"max_attempts":2}`)
		time.Sleep(time.Minute)
		m.awaitSettings("w", func(s apitypes.QueueLimits) bool { return s.MaxAttempts == 2 })
	})
}

func TestGroupConfigsFollowTheSourceUntilItsTopicsAreWritable(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		source, m := startScheduling(t, 1)
		source.createLocal("failed")
		testutil.Must(t, source.setGroupConfig("g", metadata.GroupOrder, "key"))
		testutil.Must(t, source.setGroupConfig("g", metadata.ShareDeadLetterTopic, "failed"))
		m.awaitSettings("g", func(s apitypes.QueueLimits) bool { return s.Order == "key" && s.DeadLetterTopic == "failed" })
		if err := m.setGroupConfig("g", metadata.GroupOrder, "none"); !errors.Is(err, kerr.PolicyViolation) {
			t.Errorf("a change that the mirror would undo got %v", err)
		}
		testutil.Must(t, source.setGroupConfig("g", metadata.ShareDeadLetterTopic, ""))
		m.awaitSettings("g", func(s apitypes.QueueLimits) bool { return s.Order == "key" && s.DeadLetterTopic == "" })
		testutil.Must(t, source.setGroupConfig("g", metadata.GroupOrder, ""))
		m.awaitSettings("g", func(s apitypes.QueueLimits) bool { return s.Order == "none" })
		testutil.Must(t, source.setGroupConfig("g", metadata.GroupOrder, "key"))
		m.promote(time.Minute)
		m.awaitState("jobs", apitypes.MirrorStopped)
		m.awaitSettings("g", func(s apitypes.QueueLimits) bool { return s.Order == "key" })
		testutil.Must(t, m.setGroupConfig("g", metadata.GroupOrder, "none"))
	})
}
