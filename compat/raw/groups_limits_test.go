package raw_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/compat/harness"
)

var _ = register(
	Case{
		ID:   "join-group.large",
		What: "three members with 1 MiB of metadata each",
		Want: "join completes; leader receives all",
	},
	Case{
		ID:   "join-group.many",
		What: "200 members with 5 KiB of metadata each",
		Want: "join completes; leader receives all; every member gets its assignment",
	},
	Case{
		ID:   "join-group.delay",
		What: "two members join a new group 0.3 s apart with an initial rebalance delay of 2 s",
		Want: "one generation for both, after the delay; the next rebalance without it",
	},
	Case{
		ID: "join-group.full",
		What: "full group (limit 3): a fourth member joins with v3; with v9; a member rejoins; " +
			"a member joins another group",
		Want: "GROUP_MAX_SIZE_REACHED (81); GROUP_MAX_SIZE_REACHED (81); 0; 0",
	},
	Case{
		ID:   "offset-commit.retention",
		What: "group without members: an offset committed with 1 ms retention (v2); one with the default retention",
		Want: "-1; 2",
	},
	Case{
		ID:   "offset-commit.retention-subscribed",
		What: "a member commits an offset with 1 ms retention for a topic it subscribes to",
		Want: "1",
	},
	Case{
		ID:   "offset-commit.retention-group",
		What: "all offsets of a group without members expired: DescribeGroups v6",
		Want: "GROUP_ID_NOT_FOUND (69)",
	},
)

func TestLargeGroups(t *testing.T) {
	for id, size := range map[string]struct{ members, metadata int }{
		"join-group.large": {3, 1 << 20}, "join-group.many": {200, 5 << 10},
	} {
		metadata := func(i int) string { return strings.Repeat(string(rune('a'+i%26)), size.metadata) }
		members := joinMembers(t, newGroup(t), size.members, func(i int, m *member) {
			m.protocolType = "large"
			m.setProtocols("p", metadata(i))
		})
		// joinMembers discarded the leader's response, so rejoin to get it again.
		lead := members[0].mustJoin()
		got := "join completes; leader receives all"
		byID := map[string]string{}
		for _, m := range lead.Members {
			byID[m.MemberID] = string(m.ProtocolMetadata)
		}
		for i, m := range members {
			if byID[m.id] != metadata(i) || len(byID) != len(members) {
				got = fmt.Sprintf("%d members listed, %d bytes of metadata for member %d", len(byID), len(byID[m.id]), i)
			}
		}
		if id == "join-group.many" {
			syncAll(members)
			got += "; every member gets its assignment"
		}
		expect(t, id, got)
	}
}

// startGroupSettingsServer starts a server with a 2 s initial rebalance delay, a maximum group size of 3 and a 1 s
// offset expiry interval. It returns the address.
func startGroupSettingsServer(t *testing.T) string {
	t.Helper()
	p, err := harness.FromEnv(harness.Options{
		KafkaProperties: map[string]string{
			"group.initial.rebalance.delay.ms": "2000", "group.max.size": "3",
			"offsets.retention.check.interval.ms": "1000",
		},
		FelixEnv: []string{
			"FELIX_KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS=2000", "FELIX_KAFKA_GROUP_MAX_SIZE=3",
			"FELIX_KAFKA_OFFSETS_RETENTION_CHECK_INTERVAL_MS=1000",
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := p.Stop(); err != nil {
			t.Errorf("stop: %v", err)
		}
	})
	ctx, cancel := context.WithTimeout(context.Background(), setupTimeout)
	defer cancel()
	if err := p.Start(ctx); err != nil {
		t.Fatal(err)
	}
	return p.Addr()
}

func TestGroupSettings(t *testing.T) {
	t.Parallel()
	addr := startGroupSettingsServer(t)
	c := dialAddr(t, addr)
	group := newGroupAt(t, c)
	join := func(version int16) *member {
		m := newMemberOn(dialAddr(t, addr), group)
		m.version = version
		return m
	}
	first, second := join(3), join(3) // v3 joins in one request, which keeps the timing simple
	begin := time.Now()
	first.beginJoin()
	timer := time.NewTimer(300 * time.Millisecond)
	<-timer.C // the second member joins partway through the initial delay
	second.beginJoin()
	first.noError("join", first.endJoin().ErrorCode)
	took := time.Since(begin)
	second.noError("join", second.endJoin().ErrorCode)
	got := fmt.Sprintf("generations %d and %d after %v", first.generation, second.generation, took)
	if first.generation == 1 && second.generation == 1 && took > 1900*time.Millisecond {
		got = "one generation for both, after the delay"
	}
	members := []*member{first, second}
	syncAll(members)
	begin = time.Now()
	first.beginJoin()
	c.awaitState(group, "PreparingRebalance", 2)
	rejoinAll(members)
	if d := time.Since(begin); d < 1900*time.Millisecond {
		got += "; the next rebalance without it"
	} else {
		got += fmt.Sprintf("; the next rebalance after %v", d)
	}
	expect(t, "join-group.delay", got)
	syncAll(members)

	third := join(9)
	third.beginJoin()
	c.awaitState(group, "PreparingRebalance", 3)
	members = append(members, third)
	rejoinAll(members)
	syncAll(members)
	codes := []int16{
		join(3).join().ErrorCode, do[*kmsg.JoinGroupResponse](c, join(9).joinRequest()).ErrorCode, third.join().ErrorCode,
	}
	other := newMemberOn(dialAddr(t, addr), newGroupAt(t, c))
	expect(t, "join-group.full", codeNames(append(codes, other.join().ErrorCode)...))

	checkOffsetRetention(t, c, addr)
}

// checkOffsetRetention checks which committed offsets expire. It uses the per-request retention time of OffsetCommit
// v2 to v4 because the server's retention is days long.
func checkOffsetRetention(t *testing.T, c *client, addr string) {
	t.Helper()
	topic, lasting := c.newTopic(1), c.newTopic(1)
	brief := func(group, topic string, m *member) {
		req := commitRequest(2, group, topic, map[int32]int64{0: 1})
		req.RetentionTimeMillis = 1
		if m != nil {
			req.MemberID, req.Generation = m.id, m.generation
		}
		if code := c.commit(req)[0]; code != 0 {
			t.Fatal(codeName(code))
		}
	}
	m := newMemberOn(dialAddr(t, addr), newGroupAt(t, c))
	m.setProtocols("range", string(subscription(topic)))
	m.mustJoin()
	syncAll([]*member{m})
	brief(m.group, topic, m)
	group, short := newGroupAt(t, c), newGroupAt(t, c)
	c.mustCommit(group, lasting, map[int32]int64{0: 2})
	brief(group, topic, nil)
	brief(short, topic, nil)
	await(t, "the offset to expire", func() bool { return c.mustFetchOffset(group, topic, 0) == -1 })
	req := kmsg.NewPtrDescribeGroupsRequest()
	req.Version, req.Groups = 6, []string{short}
	var code int16
	await(t, "the group to be gone", func() bool {
		code = do[*kmsg.DescribeGroupsResponse](c, req).Groups[0].ErrorCode
		return code != 0
	})
	expect(t, "offset-commit.retention", fmt.Sprintf("%d; %d", c.mustFetchOffset(group, topic, 0),
		c.mustFetchOffset(group, lasting, 0)))
	expect(t, "offset-commit.retention-subscribed", fmt.Sprint(c.mustFetchOffset(m.group, topic, 0)))
	expect(t, "offset-commit.retention-group", codeName(code))
}
