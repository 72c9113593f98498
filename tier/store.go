package tier

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

const (
	// storeCheckInterval is the time between two checks of the store's ID, and storeRetryInterval that after a failure.
	storeCheckInterval = time.Minute
	storeRetryInterval = 5 * time.Second
	// purgeGrace is the time between the two passes over a deleted topic. The second removes the uploads that were in
	// flight during the first.
	purgeGrace = time.Minute
)

var errNotChecked = errcode.New(errcode.NotReady, "the object store has not been checked yet")

// storeMonitor finds out whether this node sees the same store as the rest of the cluster. A store is identified by an
// empty object with a random name, which the first node creates.
type storeMonitor struct {
	s       *Service
	checked chan struct{} // closed after the first check

	mu       sync.Mutex
	id       string // that this process has last found, or empty
	err      error  // of the last check
	purgeErr error
}

// Checked returns a channel that is closed once Run has first checked the store and reported it to the controller, or
// has failed to.
func (s *Service) Checked() <-chan struct{} { return s.store.checked }

// run checks the store periodically, and whenever another node reports one.
func (m *storeMonitor) run(ctx context.Context) {
	first := sync.OnceFunc(func() { close(m.checked) })
	defer first()
	timer := time.NewTimer(0)
	defer timer.Stop()
	var seen metadata.Tiering
	for due, supported := false, false; ; {
		changed, img := m.s.opts.Metadata.Changed(), m.s.opts.Metadata.Image()
		tiering, wasSupported := img.Tiering(), supported
		supported = img.MetadataVersion() >= metadata.MetadataV2 && img.ClusterID() != ""
		reportsChanged := tiering.StoreID != seen.StoreID || !maps.Equal(tiering.Nodes, seen.Nodes)
		if supported && (due || reportsChanged || !wasSupported) {
			seen = *tiering
			if err := m.check(ctx, img); err != nil {
				timer.Reset(storeRetryInterval)
			} else if m.s.opts.Store != nil {
				timer.Reset(storeCheckInterval)
			}
		}
		first()
		select {
		case <-ctx.Done():
			return
		case <-changed:
			due = false
		case <-timer.C:
			due = true
		}
	}
}

// check looks for the store's ID and reports it.
func (m *storeMonitor) check(ctx context.Context, img *metadata.Image) error {
	s, tiering := m.s, img.Tiering()
	var id string
	var err error
	if s.opts.Store != nil {
		id, err = m.find(ctx, tiering)
	}
	m.mu.Lock()
	// An outage does not change which store this process uses.
	if err == nil || isDamage(err) {
		m.id = id
	}
	id, m.err = m.id, err
	m.mu.Unlock()
	if err != nil && ctx.Err() == nil {
		s.metrics.errors.WithLabelValues(string(OpConnect)).Inc()
		s.warnings.Error("cannot use the object store", zap.Error(err))
	}
	reported, hasReported := tiering.Nodes[s.opts.Self]
	unused := s.opts.Store == nil && len(tiering.Nodes) == 0 // a cluster without a store writes no metadata
	if unused || hasReported && reported == id {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()
	res, proposeErr := s.opts.Metadata.Propose(ctx, metadata.ReportTierStore{Broker: s.opts.Self, StoreID: id})
	return cmp.Or(err, proposeErr, res.Err)
}

// find returns the cluster's store ID if the store has it. If the cluster has not chosen one yet, it returns the lowest
// in the store that a node has reported, so that nodes that create one at the same time agree in the end.
func (m *storeMonitor) find(ctx context.Context, tiering *metadata.Tiering) (string, error) {
	b := bucket{store: m.s.opts.Store, dir: m.s.layout().storeDir()}
	ctx, cancel := withTimeout(ctx, 0)
	defer cancel()
	if want := tiering.StoreID; want != "" {
		_, err := b.store.Size(ctx, b.dir+want)
		if errors.Is(err, fs.ErrNotExist) {
			text := fmt.Sprintf("the object store is not the one that holds the cluster's records, because it lacks the "+
				"object %s: correct tiered_storage.url, or create that object if the old store is lost for good", b.dir+want)
			return "", newStoreError(text, errMissing)
		}
		if err != nil {
			return "", objectError("find", b.dir+want, err)
		}
		return want, nil
	}
	found, err := b.list(ctx)
	if err != nil {
		return "", err
	}
	m.mu.Lock()
	known := append(slices.Collect(maps.Values(tiering.Nodes)), m.id)
	m.mu.Unlock()
	// Any other ID belongs to another restore of the same backup.
	maps.DeleteFunc(found, func(name string, _ listedObject) bool { return !slices.Contains(known, name) })
	if len(found) > 0 {
		return slices.Min(slices.Collect(maps.Keys(found))), nil
	}
	id := strings.ToLower(rand.Text())
	return id, b.put(ctx, id, nil)
}

// confirm fails unless the store still has the given ID. A directory can be unmounted, or a bucket replaced, at any time
// between two periodic checks.
func (m *storeMonitor) confirm(ctx context.Context, id string) error {
	_, err := m.find(ctx, &metadata.Tiering{StoreID: id})
	if isDamage(err) {
		_ = m.check(ctx, m.s.opts.Metadata.Image()) // stops all other writes, and reports the problem
	}
	return publicError(err)
}

// current returns the ID of this node's store. It fails unless the last check has found the cluster's store.
func (m *storeMonitor) current() (string, error) {
	chosen := m.s.opts.Metadata.Image().Tiering().StoreID
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case m.s.opts.Store == nil:
		return "", errNoStore
	case m.id == "" || chosen != "" && m.id != chosen:
		return "", cmp.Or[error](m.err, errNotChecked)
	}
	return m.id, nil
}

// problem returns why this node cannot use the store. Without a store, that is a problem only if a topic needs one.
func (m *storeMonitor) problem() error {
	if m.s.opts.Store == nil {
		for t := range m.s.opts.Metadata.Image().EachTopic {
			if t.Tiered() {
				return errNoStore
			}
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.err
}

func (m *storeMonitor) purgeError() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.purgeErr
}

// checkReplicasSeeStore fails if a live replica of p has reported that it cannot use the cluster's store.
func checkReplicasSeeStore(img *metadata.Image, p *metadata.Partition) error {
	tiering := img.Tiering()
	for _, b := range p.Replicas {
		id, reported := tiering.Nodes[b]
		if n, _ := img.Node(b); n.Live && reported && id != tiering.StoreID {
			return errcode.Newf(errcode.NotReady, "node %s cannot use the cluster's object store", n.ID)
		}
	}
	return nil
}

// purgeDeleted deletes the objects of deleted topics, and of those whose tiering was switched off, until ctx is done.
func (s *Service) purgeDeleted(ctx context.Context) {
	purgedAt := map[metadata.TierDeletion]time.Time{}
	await.Every(ctx, tickInterval, func() {
		img := s.opts.Metadata.Image()
		var err error
		for _, d := range img.Tiering().Deletions {
			if err == nil && s.isPurger(img) {
				err = s.purgeIfDue(ctx, d, purgedAt)
			}
		}
		maps.DeleteFunc(purgedAt, func(d metadata.TierDeletion, _ time.Time) bool {
			return !slices.Contains(img.Tiering().Deletions, d)
		})
		s.store.mu.Lock()
		s.store.purgeErr = err
		s.store.mu.Unlock()
		if err != nil && ctx.Err() == nil {
			s.metrics.errors.WithLabelValues(string(OpDelete)).Inc()
			s.warnings.Warn("cannot delete the objects of a topic", zap.Error(err))
			_ = await.Sleep(ctx, storeRetryInterval)
		}
	})
}

// isPurger reports whether this node is the first live one with the cluster's store. Two purgers would do no harm.
func (s *Service) isPurger(img *metadata.Image) bool {
	id, err := s.store.current()
	first := slices.IndexFunc(img.Nodes(), func(n metadata.Node) bool { return n.Live && img.Tiering().Nodes[n.Broker] == id })
	return err == nil && first >= 0 && img.Nodes()[first].Broker == s.opts.Self
}

func (s *Service) purgeIfDue(ctx context.Context, d metadata.TierDeletion, purgedAt map[metadata.TierDeletion]time.Time) error {
	at, purged := purgedAt[d]
	if purged && time.Since(at) < purgeGrace {
		return nil
	}
	if err := s.purge(ctx, d.Topic, d.Generation); err != nil {
		return err
	}
	if !purged {
		purgedAt[d] = time.Now()
		return nil
	}
	// A directory that is not mounted looks empty, and the objects would then be forgotten.
	if _, err := s.store.find(ctx, s.opts.Metadata.Image().Tiering()); err != nil {
		return err
	}
	res, err := s.opts.Metadata.Propose(ctx, metadata.FinishTierDeletion{TierDeletion: d})
	return cmp.Or(err, res.Err)
}

// purge deletes a topic's objects up to the given generation. Later ones belong to tiering that was switched on again.
func (s *Service) purge(ctx context.Context, topic ids.TopicID, generation uint64) error {
	b := bucket{store: s.opts.Store, dir: s.layout().topicDir(topic)}
	storeID, err := s.store.current()
	if err != nil {
		return err
	}
	found, err := b.list(ctx)
	if err != nil {
		return err
	}
	t := s.opts.Metadata.Image().TopicByID(topic)
	uploading := t != nil && t.Tiered()
	var names []string
	for name := range found {
		id, _, ok := parseName(name)
		deleted := ok && id.Owner == ownerOf(storeID) && id.Generation <= generation
		if deleted || isTemporary(name) && !uploading {
			names = append(names, name)
		}
	}
	if err := b.delete(ctx, names); err != nil {
		return err
	}
	s.metrics.deletedObjects.Add(float64(len(names)))
	return nil
}
