package console

import (
	"cmp"
	"context"
	"math"
	"net/url"
	"slices"
	"strings"
	"sync"

	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/auth"
)

func groupScreens() []screen {
	name := func(r *request) string { return r.path("group") }
	return []screen{
		{path: "/groups", section: "groups", template: "groups", load: loadGroups},
		{
			path: "/groups/{group}", section: "groups", template: "group", load: loadGroup,
			actions: map[string]action{"delete": {
				command: func(r *request) command {
					return felixctl("group", "delete").arg(name(r)).on("yes", true).on("force", r.forced())
				},
				confirm: name, run: deleteGroup,
			}},
		},
		{
			path: "/groups/{group}/reset", section: "groups", template: "seek", load: loadGroupReset,
			actions: map[string]action{"apply": {command: resetCommand, confirm: name, run: resetGroup}},
		},
	}
}

// tryInParallel calls f for each index below n, and returns the first error.
func tryInParallel(n int, f func(i int) error) error {
	errs := make([]error, n)
	inParallel(make([]struct{}, n), func(i int, _ struct{}) { errs[i] = f(i) })
	return cmp.Or(errs...)
}

// groupAdmin returns a client for operations on groups and transactions, which is closed when the request ends. The
// session's client would keep sending them to a coordinator that has died, because kgo caches it.
func (r *request) groupAdmin() (*kafka.Client, error) {
	if !r.console.opts.HasKafka() {
		return nil, errNoKafka
	}
	conn, err := r.newKafkaClient()
	if err != nil {
		return nil, err
	}
	context.AfterFunc(r.ctx, conn.Close)
	c := kafka.New(conn)
	c.WithStepTimeout = func(ctx context.Context) (context.Context, context.CancelFunc) {
		return r.session.clients.clock.WithTimeout(ctx, requestTimeout/3)
	}
	return c, nil
}

// group is a Kafka group with its lag.
type group struct {
	kafka.Group
	Topics []groupTopic
	Lag    kafka.Lag
	Error  string // why the offsets are missing

	CoordinatorNode string
	MayDelete       bool
	Deletion        preview
	History         []chartPoint
}

type groupTopic struct {
	Name, Link string
	Offsets    []kafka.GroupOffset
	Lag        kafka.Lag
}

func (r *request) describeGroup(c *kafka.Client, described kafka.Group) group {
	offsets, err := c.GroupOffsets(r.ctx, described)
	if err != nil {
		return group{Group: described, Error: messageOf(err)}
	}
	g := group{Group: described, Lag: kafka.SumLag(offsets)}
	for len(offsets) > 0 {
		name := offsets[0].Topic
		end := slices.IndexFunc(offsets, func(o kafka.GroupOffset) bool { return o.Topic != name })
		if end < 0 {
			end = len(offsets)
		}
		g.Topics = append(g.Topics, groupTopic{name, topicLink(name), offsets[:end], kafka.SumLag(offsets[:end])})
		offsets = offsets[end:]
	}
	return g
}

// seriesOf returns the name of a topic's series in the lag chart. Many topics have only a total.
func (g group) seriesOf(t groupTopic) string {
	const maxSeries = 6
	if len(g.Topics) > maxSeries {
		return "total"
	}
	return t.Name
}

// Sample returns the current point of the lag chart.
func (g group) Sample() map[string]int64 {
	sample := map[string]int64{}
	for _, t := range g.Topics {
		sample[g.seriesOf(t)] += t.Lag.Counted
	}
	for _, t := range g.Topics {
		if t.Lag.Total() < 0 {
			delete(sample, g.seriesOf(t))
		}
	}
	return sample
}

// lagSeries describes the topics in which the group has a position.
func (g group) lagSeries() map[string]lagSeries {
	topics := map[string]lagSeries{}
	for _, t := range g.Topics {
		parts := 0
		for _, o := range t.Offsets {
			if o.Committed >= 0 && (g.IsShare() || parts == 0) {
				parts++
			}
		}
		switch {
		case t.Lag.Uncommitted > 0: // the brokers have recorded only a part of its lag
			topics[t.Name] = lagSeries{g.seriesOf(t), 0}
		case parts > 0:
			topics[t.Name] = lagSeries{g.seriesOf(t), parts}
		}
	}
	return topics
}

// Tone returns the class of the state's badge.
func (g group) Tone() string {
	switch g.State {
	case "Stable":
		return "ok"
	case kafka.StateEmpty:
		return ""
	case kafka.StateNotReady:
		return "bad"
	default:
		return "warn"
	}
}

// QueueLink returns the page of the queue that a share group uses for a topic.
func (g group) QueueLink(topic string) string {
	return link("queues", "open") + "?" + url.Values{"stream": {topic}, "group": {g.Name}}.Encode()
}

// TopicLink returns the page of a topic.
func (group) TopicLink(name string) string { return topicLink(name) }

// ProtocolName returns the name of the rebalance protocol.
func (g group) ProtocolName() string {
	if g.Type == "consumer" {
		return "KIP-848"
	}
	return g.Type
}

// Owner returns a short name for a member.
func (g group) Owner(memberID string) string {
	for _, m := range g.Members {
		if m.MemberID == memberID && g.Type == "streams" { // its table of members has no client IDs
			return cmp.Or(m.InstanceID, memberID)
		} else if m.MemberID == memberID {
			return cmp.Or(m.InstanceID, m.ClientID, memberID)
		}
	}
	return memberID
}

// Host returns the address of a member without the slash that Kafka puts before it.
func (group) Host(m kafka.GroupMember) string { return strings.TrimPrefix(m.Host, "/") }

// Ranges formats partition numbers.
func (group) Ranges(partitions []int32) string { return kafka.FormatRanges(partitions) }

type groupList struct {
	Groups     []group
	NextCursor string
	Problem    string // why the list is incomplete
}

// lagRank orders groups by lag. An unknown lag comes first, because it may be the largest.
func lagRank(lag kafka.Lag, wasRead bool) int64 {
	switch {
	case wasRead && lag.Partitions == 0: // the group reads nothing, like the workers of Kafka Connect
		return -1
	case lag.Total() < 0:
		return math.MaxInt64
	default:
		return lag.Total()
	}
}

func loadGroups(r *request) (any, error) {
	c, err := r.groupAdmin()
	if err != nil {
		return nil, err
	}
	listed, err := c.FindGroups(r.ctx)
	if err != nil && len(listed) == 0 {
		return nil, err
	}
	search := r.value("search")
	names := slices.DeleteFunc(listed.Groups(), func(name string) bool { return !strings.Contains(name, search) })
	var list groupList
	if err != nil {
		list.Problem = "Some groups are missing. " + messageOf(err)
	}
	if r.isSorted() {
		ctx, cancel := context.WithTimeout(r.ctx, sortTimeout)
		lags, err := c.GroupLags(ctx, listed, names, "")
		if cancel(); err != nil {
			list.Problem = strings.TrimSpace(list.Problem + " The order may be wrong, because some lag is unknown. " +
				messageOf(err))
		}
		names, list.NextCursor = largestFirst(r, names, func(name string) int64 {
			lag, ok := lags[name]
			return lagRank(lag, ok)
		})
	} else {
		first, _ := slices.BinarySearch(names, r.raw("cursor"))
		if first == len(names) && r.dropCursor() {
			first = 0
		}
		if names = names[first:]; len(names) > pageSize {
			names, list.NextCursor = names[:pageSize], names[pageSize]
		}
	}
	described, err := c.Groups(r.ctx, names)
	if err != nil {
		return nil, err
	}
	names = slices.DeleteFunc(names, func(name string) bool {
		_, exists := described[name]
		return !exists
	})
	list.Groups = make([]group, len(names))
	// With a limit on concurrency, groups that wait for an unavailable partition would use up the time of the others.
	var wg sync.WaitGroup
	for i, name := range names {
		wg.Go(func() { list.Groups[i] = r.describeGroup(c, described[name]) })
	}
	wg.Wait()
	return list, nil
}

func loadGroup(r *request) (any, error) {
	c, err := r.groupAdmin()
	if err != nil {
		return nil, err
	}
	described, err := c.Group(r.ctx, r.path("group"))
	if err != nil {
		return nil, err
	}
	g := r.describeGroup(c, described)
	g.CoordinatorNode = r.console.opts.NodeName(g.Coordinator.ID)
	g.History = r.lagChart(g.Name, g.IsShare(), g.lagSeries())
	g.MayDelete = r.grants().AllowedKafka(auth.KafkaDelete, auth.KafkaGroupObject, r.path("group"))
	if g.MayDelete && r.screen.template == "group" && !r.isBackground() {
		g.Deletion = previewGroupDeletion(r)
	}
	return g, nil
}
