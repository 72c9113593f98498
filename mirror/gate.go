package mirror

import (
	"context"
	"fmt"
	"hash/maphash"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/groups"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/logsample"
	"github.com/felixlog/felix/metadata"
)

const (
	// waitLifetime is how long a wait lasts after its last request, and its admission after it was granted. A later
	// request may follow newer commits on the source, so it waits again.
	waitLifetime = 15 * time.Second
	// maxStoppedWait limits the wait for a topic that has stopped, because its source may be gone for good. It counts
	// from the source's last response, if that is earlier than the request. After overdueWait, the tracker stores the
	// newest offsets that it has for such a topic.
	maxStoppedWait = 28 * time.Second
	overdueWait    = 15 * time.Second
	// maxWaitingBytes limits the waits for one mirror on one node. Their groups are sent to the tracker and to the source.
	maxWaitingBytes = 2 << 20
	groupBytes      = 512 // without its name
	waitBytes       = 96
)

// Gate delays a client's request for a group's position in a mirrored topic, until a source snapshot has applied that
// was read after that request. It is safe for concurrent use.
type Gate struct {
	image  func() *metadata.Image
	logger *zap.Logger
	id     uint64 // distinguishes this Gate's tickets from those of other processes
	seed   maphash.Seed

	mu         sync.Mutex
	lastTicket uint64
	groups     map[groupKey]map[waitKey]*wait
	bytes      map[string]int // by mirror
}

type groupKey struct{ mirror, group string }

func (k groupKey) bytes() int { return groupBytes + len(k.group) }

// waitKey includes the client, so that the admission of a monitor does not let a consumer start from older offsets.
type waitKey struct {
	topic  ids.TopicID
	client uint64 // a hash
}

// missingKey returns the key of a wait for a topic that has no copy yet. Such a wait serves only the status, and is
// never admitted.
func (g *Gate) missingKey(topic string) waitKey {
	return waitKey{client: maphash.String(g.seed, topic)}
}

func (k waitKey) isMissing() bool { return k.topic == ids.TopicID{} }

type wait struct {
	ticket         uint64
	since, expires time.Time
	admitted       bool
	unreadable     bool // the source has responded without the group's offsets
	abandoned      bool // the source has not responded for maxStoppedWait
}

// waitingGroup identifies the waits that a group had on one node when it was collected.
type waitingGroup struct {
	Mirror, Group string
	Gate, Ticket  uint64
	// Overdue lists the topics for which it has waited for overdueWait.
	Overdue []ids.TopicID
	// Except is set in an admission. It lists the topics for which the group has offsets that are not stored yet.
	Except []ids.TopicID
}

// NewGate returns a Gate for the mirrors in this node's metadata.
func NewGate(image func() *metadata.Image, logger *zap.Logger) *Gate {
	return &Gate{
		image: image, logger: logsample.New(logger.Named("mirror"), maxWarnings, time.Second),
		id: rand.Uint64(), seed: maphash.MakeSeed(), groups: map[groupKey]map[waitKey]*wait{}, bytes: map[string]int{},
	}
}

// Admit returns a *groups.WaitError while a client must wait for a group's position in a
// topic. client is any text that stays the same when it retries. hasOffset reports that the group has a position in
// the topic here, however old. Admit does not block.
func (g *Gate) Admit(topic ids.TopicID, group, client string, hasOffset bool) error {
	image := g.image()
	t := image.TopicByID(topic)
	if t == nil || !followsOffsets(t) {
		return nil
	}
	m := image.Mirror(t.Mirror.Name)
	if !followsGroup(m, group) {
		return nil
	}
	if since, admitted := g.admit(groupKey{m.Name, group}, t, client, hasOffset); !admitted {
		return &groups.WaitError{Mirror: m.Name, Since: since}
	}
	return nil
}

// AdmitMissing is like Admit, for a Kafka topic name that the caller has not found. It returns a *groups.WaitError if a
// mirror is going to copy that topic. Only the creation of the copy can end the wait.
func (g *Gate) AdmitMissing(tenant, topic, group string) error {
	image := g.image()
	m := image.MirrorReserving(context.Background(), tenant, topic)
	namespace, stream := ids.ParseStreamName(topic)
	if t := image.Topic(tenant, namespace, stream); t != nil && followsOffsets(t) {
		m = image.Mirror(t.Mirror.Name) // the copy has replaced the reservation since the caller's lookup
	}
	if !followsGroup(m, group) {
		return nil
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	key, missing, now := groupKey{m.Name, group}, g.missingKey(topic), time.Now()
	w := g.groups[key][missing]
	if w == nil && g.reserveLocked(key) {
		w = &wait{since: now}
		g.groups[key][missing] = w
	}
	if w != nil {
		w.expires = now.Add(waitLifetime)
	}
	return &groups.WaitError{Mirror: m.Name}
}

// followsGroup reports whether m, which may be nil, copies the offsets of a group.
func followsGroup(m *metadata.Mirror, group string) bool {
	if m == nil || m.Cutover.FailedOver {
		return false
	}
	// If the patterns cannot be evaluated, waiting is the safe choice.
	selected, err := selectNames(context.Background(), m.Groups, m.ExcludeGroups, []string{group})
	return err != nil || selected[group]
}

// followsOffsets reports whether a mirror may still change the offsets of groups for t. The source of a topic that has
// failed, or failed over, has other records at those offsets.
func followsOffsets(t *metadata.Topic) bool {
	return t.Mirror != nil && !t.InMirrorState(metadata.MirrorFailed) && !t.Mirror.FailedOver
}

func (g *Gate) admit(
	group groupKey, t *metadata.Topic, client string, hasOffset bool,
) (since time.Time, admitted bool) {
	now, key := time.Now(), waitKey{t.ID, maphash.String(g.seed, client)}
	g.mu.Lock()
	defer g.mu.Unlock()
	w := g.groups[group][key]
	delete(g.groups[group], g.missingKey(t.FullName()))
	if w == nil && !g.reserveLocked(group) {
		return time.Time{}, false // the next call of waiting frees the waits that have expired
	}
	if w == nil || now.After(w.expires) {
		// A new ticket keeps the readings that began before this request from admitting it.
		g.lastTicket++
		w = &wait{ticket: g.lastTicket, since: now}
		g.groups[group][key] = w
	}
	if !w.admitted {
		w.expires = now.Add(waitLifetime)
		// A group whose offsets were withheld would skip its backlog, also if the mirror is paused or cut off later.
		withheld := !hasOffset && w.unreadable
		timedOut := w.abandoned || now.Sub(w.since) >= maxStoppedWait
		if !t.Copying() && !withheld && timedOut {
			w.admitted = true
			g.logger.Warn("a group starts without fresh offsets: remove the mirror if its source is gone",
				zap.String("mirror", group.mirror), zap.String("group", fmt.Sprintf("%.200s", group.group)),
				zap.String("topic", t.FullName()))
		}
	}
	return w.since, w.admitted
}

// reserveLocked accounts for another wait of a group, and adds the group if necessary. It returns false at the limit.
func (g *Gate) reserveLocked(group groupKey) bool {
	bytes := waitBytes
	if g.groups[group] == nil {
		bytes += group.bytes()
	}
	if g.bytes[group.mirror]+bytes > maxWaitingBytes {
		return false
	}
	if g.bytes[group.mirror] += bytes; g.groups[group] == nil {
		group.group = strings.Clone(group.group) // the name may be part of a large request
		g.groups[group] = map[waitKey]*wait{}
	}
	return true
}

// waiting returns the groups that have waited for at least d.
func (g *Gate) waiting(d time.Duration) (list []waitingGroup) {
	now := time.Now()
	g.mu.Lock()
	defer g.mu.Unlock()
	clear(g.bytes)
	for key, waits := range g.groups {
		maps.DeleteFunc(waits, func(_ waitKey, w *wait) bool { return now.After(w.expires) })
		if len(waits) == 0 {
			delete(g.groups, key)
			continue
		}
		g.bytes[key.mirror] += key.bytes() + len(waits)*waitBytes
		listed, overdue := false, map[ids.TopicID]bool{}
		for k, w := range waits {
			listed = listed || !w.admitted && now.Sub(w.since) >= d
			if !w.admitted && now.Sub(w.since) >= overdueWait && !k.isMissing() {
				overdue[k.topic] = true
			}
		}
		if listed {
			list = append(list, waitingGroup{
				Mirror: key.mirror, Group: key.group, Gate: g.id, Ticket: g.lastTicket, Overdue: slices.Collect(maps.Keys(overdue)),
			})
		}
	}
	return list
}

// release admits the waits that had begun when the groups were collected.
func (g *Gate) release(collected []waitingGroup) {
	now := time.Now()
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, in := range collected {
		for key, w := range g.groups[groupKey{in.Mirror, in.Group}] {
			readAfterRequest := in.Gate == g.id && w.ticket <= in.Ticket && !key.isMissing()
			// A repeated admission must not prolong the first. The client of an expired wait may return much later, when
			// these offsets are outdated.
			if readAfterRequest && !w.admitted && now.Before(w.expires) && !slices.Contains(in.Except, key.topic) {
				w.admitted, w.expires = true, now.Add(waitLifetime)
			}
		}
	}
}

// prolong records that the source has responded, but not with the offsets of these groups.
func (g *Gate) prolong(unreadable []waitingGroup) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, in := range unreadable {
		for _, w := range g.groups[groupKey{in.Mirror, in.Group}] {
			w.unreadable = true
		}
	}
}

// abandon records that the source of these groups has not responded for maxStoppedWait.
func (g *Gate) abandon(collected []waitingGroup) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, in := range collected {
		for _, w := range g.groups[groupKey{in.Mirror, in.Group}] {
			w.abandoned = true
		}
	}
}
