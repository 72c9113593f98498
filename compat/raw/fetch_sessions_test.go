package raw_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

var _ = register(
	Case{
		ID:   "fetch-session.recreated",
		What: "incremental Fetch by topic ID after the topic is deleted; after it is created again",
		Want: codeNames(3, 103),
	},
	Case{
		ID:   "fetch-session.wait",
		What: "incremental fetch with nothing new, max_wait 400 ms",
		Want: "empty, after about 400 ms",
	},
	Case{ID: "fetch-session.create", What: "full Fetch with session ID 0 and epoch 0", Want: "0, a session"},
	Case{ID: "fetch-session.empty", What: "incremental Fetch with no new data", Want: "0, same session, no partitions"},
	Case{
		ID:   "fetch-session.data",
		What: "incremental Fetch after a produce to one of two partitions",
		Want: "0, partition 1 with data alone",
	},
	Case{
		ID:   "fetch-session.forget",
		What: "incremental Fetch that removes a partition with new data from the session",
		Want: "0, no partitions",
	},
	Case{
		ID:   "fetch-session.unknown",
		What: "unknown session id",
		Want: "FETCH_SESSION_ID_NOT_FOUND (70), no partitions",
	},
	Case{
		ID:   "fetch-session.epoch",
		What: "known id, wrong epoch",
		Want: "INVALID_FETCH_SESSION_EPOCH (71), no partitions",
	},
	Case{
		ID:   "fetch-session.close",
		What: "close a session with epoch -1, then use its ID again",
		Want: "0, session 0, all partitions; then FETCH_SESSION_ID_NOT_FOUND (70)",
	},
	Case{ID: "fetch-session.error", What: "a partition with an error in a session", Want: "included in every response"},
	Case{
		ID:   "fetch-session.ids",
		What: "session opened with topic ids, then a request by name",
		Want: "FETCH_SESSION_TOPIC_ID_ERROR (106)",
	},
	Case{
		ID:   "fetch-session.renew",
		What: "Fetch with an existing session ID and epoch 0",
		Want: "0, another session, all partitions",
	},
)

// sessionFetch sends a Fetch with the given session ID and epoch. offsets maps partitions to fetch offsets, and
// forget lists partitions to remove from the session.
func (c *client) sessionFetch(
	topic string, id, epoch int32, wait time.Duration, offsets map[int32]int64, forget ...int32,
) *kmsg.FetchResponse {
	c.t.Helper()
	req := fetchRequest(topic, 0, 0)
	req.SessionID, req.SessionEpoch, req.MaxWaitMillis, req.Topics[0].Partitions = id, epoch,
		int32(wait.Milliseconds()), nil
	for partition := range int32(10) {
		if offset, ok := offsets[partition]; ok {
			req.Topics[0].Partitions = append(req.Topics[0].Partitions, fetchPartition(partition, offset))
		}
	}
	if len(offsets) == 0 {
		req.Topics = nil
	}
	if len(forget) > 0 {
		ft := kmsg.NewFetchRequestForgottenTopic()
		ft.Topic, ft.Partitions = topic, forget
		req.ForgottenTopics = append(req.ForgottenTopics, ft)
	}
	return do[*kmsg.FetchResponse](c, req)
}

// formatPartitions describes the partitions in a Fetch response, for example ", no partitions".
func formatPartitions(resp *kmsg.FetchResponse) string {
	out := ""
	for _, topic := range resp.Topics {
		for _, p := range topic.Partitions {
			data := ""
			if len(p.RecordBatches) > 0 {
				data = " with data"
			}
			if p.ErrorCode != 0 {
				data = " " + codeName(p.ErrorCode)
			}
			out += fmt.Sprintf(", partition %d%s", p.Partition, data)
		}
	}
	switch out {
	case "":
		return ", no partitions"
	case ", partition 1 with data":
		return out + " alone"
	case ", partition 0, partition 1 with data", ", partition 1 with data, partition 0", ", partition 0, partition 1",
		", partition 1, partition 0":
		return ", all partitions"
	}
	return out
}

func TestFetchSessionLifecycle(t *testing.T) {
	c := dial(t)
	topic := c.newTopic(2)
	opened := c.sessionFetch(topic, 0, 0, 0, map[int32]int64{0: 0, 1: 0})
	got := codeName(opened.ErrorCode)
	if opened.SessionID > 0 {
		got += ", a session"
	}
	expect(t, "fetch-session.create", got)
	id := opened.SessionID
	same := func(resp *kmsg.FetchResponse) string {
		if resp.SessionID != id {
			return fmt.Sprintf(", session %d", resp.SessionID)
		}
		return ""
	}
	var resp *kmsg.FetchResponse
	d := timed(func() { resp = c.sessionFetch(topic, id, 1, 400*time.Millisecond, nil) })
	if same(resp) == "" {
		expect(t, "fetch-session.empty", codeName(resp.ErrorCode)+", same session"+formatPartitions(resp))
	} else {
		expect(t, "fetch-session.empty", codeName(resp.ErrorCode)+same(resp)+formatPartitions(resp))
	}
	expect(t, "fetch-session.wait", "empty, "+formatDelay(d, 400*time.Millisecond))
	c.mustProduce(topic, 1, valueBatch("x"))
	resp = c.sessionFetch(topic, id, 2, 0, nil)
	expect(t, "fetch-session.data", codeName(resp.ErrorCode)+same(resp)+formatPartitions(resp))
	c.mustProduce(topic, 1, valueBatch("y"))
	resp = c.sessionFetch(topic, id, 3, 0, nil, 1)
	expect(t, "fetch-session.forget", codeName(resp.ErrorCode)+same(resp)+formatPartitions(resp))

	resp = c.sessionFetch(topic, id^0x2a2a2a, 1, 0, nil)
	expect(t, "fetch-session.unknown", codeName(resp.ErrorCode)+formatPartitions(resp))
	resp = c.sessionFetch(topic, id, 9, 0, nil)
	expect(t, "fetch-session.epoch", codeName(resp.ErrorCode)+formatPartitions(resp))
	renewed := c.sessionFetch(topic, id, 0, 0, map[int32]int64{0: 0, 1: 0})
	session := ", another session"
	if renewed.SessionID == 0 || renewed.SessionID == id {
		session = fmt.Sprintf(", session %d", renewed.SessionID)
	}
	expect(t, "fetch-session.renew", codeName(renewed.ErrorCode)+session+formatPartitions(renewed))
	resp = c.sessionFetch(topic, renewed.SessionID, -1, 0, map[int32]int64{0: 0, 1: 0})
	closed := fmt.Sprintf("%s, session %d%s", codeName(resp.ErrorCode), resp.SessionID, formatPartitions(resp))
	resp = c.sessionFetch(topic, renewed.SessionID, 1, 0, nil)
	expect(t, "fetch-session.close", closed+"; then "+codeName(resp.ErrorCode))
}

func TestFetchSessionErrors(t *testing.T) {
	c := dial(t)
	topic := c.newTopic(1)
	resp := c.sessionFetch(topic, 0, 0, 0, map[int32]int64{0: 0, 7: 0})
	got := "included in every response"
	for epoch := range int32(3) {
		if want := ", partition 7 UNKNOWN_TOPIC_OR_PARTITION (3)"; epoch > 0 && formatPartitions(resp) != want {
			got = formatPartitions(resp)
		}
		resp = c.sessionFetch(topic, resp.SessionID, epoch+1, 0, nil)
	}
	expect(t, "fetch-session.error", got)

	req := fetchRequest("", 0, 0)
	req.Version, req.SessionEpoch, req.Topics[0].TopicID = 13, 0, c.topicID(topic)
	opened := do[*kmsg.FetchResponse](c, req)
	resp = c.sessionFetch(topic, opened.SessionID, 1, 0, map[int32]int64{0: 0})
	expect(t, "fetch-session.ids", codeName(resp.ErrorCode))
}

func TestFetchSessionOfRecreatedTopic(t *testing.T) {
	c := dial(t)
	topic := c.newTopic(1)
	req := fetchRequest(topic, 0, 0)
	req.Version, req.SessionEpoch, req.MaxWaitMillis, req.Topics[0].TopicID = 13, 0, 0, c.topicID(topic)
	req.SessionID = do[*kmsg.FetchResponse](c, req).SessionID
	req.Topics = nil
	nextError := func(previous int16) (code int16) {
		await(t, "the error changes", func() bool {
			req.SessionEpoch++
			for _, topic := range do[*kmsg.FetchResponse](c, req).Topics {
				code = topic.Partitions[0].ErrorCode
			}
			return code != 0 && code != 6 && code != previous // Kafka briefly reports that it is not the leader
		})
		return code
	}
	c.deleteTopic(topic)
	deleted := nextError(0)
	c.createTopic(topic, 1)
	expect(t, "fetch-session.recreated", codeNames(deleted, nextError(deleted)))
}
