package schemas

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica"
	"github.com/felixlog/felix/replica/projection"
)

const (
	maxTenantBytes = 64 << 20
	// purgeInterval is the time between checks for the registries of deleted tenants, which no request can reach.
	purgeInterval = time.Minute
)

var (
	shardID = ids.ShardID{Topic: metadata.SchemasTopicID}

	errConflict = errors.New("schemas: the registry has changed")
)

// machine implements projection.Machine for the registries of all tenants.
type machine struct {
	opts       *Options
	registries map[tenantID]*registry
	nextPurge  time.Time
}

func (m *machine) registry(t tenantID) *registry {
	if r := m.registries[t]; r != nil {
		return r
	}
	return newRegistry()
}

// Apply implements projection.Machine.
func (m *machine) Apply(_ *projection.Tx, rec *projection.Record) error {
	t, k, v, err := decodeRecord(rec.Key, rec.Value)
	if err != nil {
		return err
	}
	r, owner := m.registry(t), budget.Owner{Tenant: t.name}
	if v != nil {
		owner.User = v.User
	}
	r.set(k, v, m.opts.Memory.For(owner))
	m.registries[t], r.revision = r, rec.Offset+1
	if r.records.Len() == 0 {
		delete(m.registries, t)
	}
	return nil
}

// Start implements projection.Machine.
func (m *machine) Start(tx *projection.Tx) error {
	m.nextPurge = tx.Now().Add(purgeInterval)
	return nil
}

// Deadline implements projection.Machine.
func (m *machine) Deadline() time.Time { return m.nextPurge }

// Tick deletes the records of deleted tenants.
func (m *machine) Tick(tx *projection.Tx) {
	m.nextPurge = tx.Now().Add(purgeInterval)
	for t, r := range m.registries {
		if m.opts.Image().TenantDeleted(t.name, t.incarnation) {
			r.records.Scan(func(k key, _ entry) bool {
				tx.Put(k.encode(t), nil)
				tx.Split()
				return tx.CheckCapacity() == nil
			})
		}
	}
}

// Stop implements projection.Machine.
func (m *machine) Stop(*projection.Tx, error) {
	for _, r := range m.registries {
		for _, e := range r.records.Values() {
			e.account.Release(e.bytes)
		}
	}
}

// store reads and changes registries on the shard's leader.
type store struct{ shards *projection.Shards[*machine] }

func newStore(opts *Options) store {
	return store{projection.Register(opts.Host, projection.Options[*machine]{
		Topic: metadata.SchemasTopicID, Memory: opts.Memory, Logger: opts.Logger,
		New: func(*projection.Runtime[*machine], *metadata.Topic, *replica.Term) (*machine, error) {
			return &machine{opts: opts, registries: map[tenantID]*registry{}}, nil
		},
	})}
}

// do runs a request, which must either fail or arrange a call of done, and waits for that call.
func (s store) do(ctx context.Context, request func(m *machine, tx *projection.Tx, done func(error)) error) error {
	result := make(chan error, 1)
	err := s.shards.Do(shardID, func(m *machine, tx *projection.Tx) error {
		return request(m, tx, func(err error) { result <- err })
	})
	if err != nil {
		return err
	}
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return errcode.New(errcode.Unacknowledged, "timed out waiting for the replicas")
	}
}

// read returns a snapshot that includes every acknowledged change.
func (s store) read(ctx context.Context, t tenantID) (r *registry, _ error) {
	err := s.do(ctx, func(m *machine, tx *projection.Tx, done func(error)) error {
		r = m.registry(t).snapshot()
		tx.Confirm(done) // a deposed leader would report new IDs as unknown
		return nil
	})
	return r, err
}

// change sets a record, or deletes it if the value is nil.
type change struct {
	key   key
	value *value
}

// commit applies changes that were derived from the snapshot base. If the registry may differ from it, commit writes
// nothing, waits for the pending changes and returns errConflict.
func (s store) commit(ctx context.Context, t tenantID, user string, base *registry, changes []change) error {
	lastID, skippedIn, growth := base.lastID(), base.skippedIn(), int64(0)
	for _, c := range changes {
		growth += memoryOf(c.key, c.value) - memoryOf(c.key, base.get(c.key))
		if c.value != nil {
			lastID = max(lastID, c.value.ID)
			skippedIn = cmp.Or(c.value.SkippedIn, skippedIn)
		}
	}
	if growth > 0 && base.bytes+growth > maxTenantBytes {
		return newError(codeTooLarge, "the tenant's schemas have reached 64 MiB: delete unused subjects permanently")
	}
	changes = append(changes, change{lastIDKey, &value{ID: lastID, SkippedIn: skippedIn}})
	encoded := make([][]byte, len(changes))
	for i, c := range changes {
		if c.value != nil {
			encoded[i], _ = json.Marshal(c.value) // it holds only plain data
		}
	}
	conflict := false
	err := s.do(ctx, func(m *machine, tx *projection.Tx, done func(error)) error {
		// A change whose request timed out can still commit, with the ID that this one has chosen. Every change writes
		// lastIDKey, so that key reveals it.
		_, pending := tx.Pending(lastIDKey.encode(t))
		conflict = pending || m.registry(t).revision != base.revision
		switch {
		case conflict:
		case !m.opts.Memory.For(budget.Owner{Tenant: t.name, User: user}).Admit(growth):
			return newError(codeTooLarge, "the user's share of schemas memory is full: "+
				"delete unused subjects permanently, or raise memory_budget_bytes")
		default:
			for i, c := range changes {
				tx.Put(c.key.encode(t), encoded[i])
			}
		}
		tx.Reply(done)
		return nil
	})
	if err == nil && conflict {
		return errConflict
	}
	return err
}
