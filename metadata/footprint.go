package metadata

// Measure is a quantity of metadata that the controller limits.
type Measure int

// The measures.
const (
	MemoryBytes Measure = iota // the estimated memory that a node needs to serve the metadata
	Namespaces
	Topics
	Shards
	ConfigBytes // excludes IncludedConfigBytes of each topic
	Caches
	RuleBytes // see Image.RuleBytes
	Policies
	Groupings
	ClientQuotas
	numMeasures
)

// Estimated memory use, in bytes.
const (
	shardMemoryBytes  = 2 << 10 // includes the broker's state for the open shard
	objectMemoryBytes = 1 << 10 // a tenant, namespace, topic, cache or client quota
	ruleMemoryBytes   = 128     // excludes the rule's text
	tierMemoryBytes   = 512     // a Tier with a typical epoch history

	// IncludedConfigBytes is the size of the configs that every topic is charged for in advance. It lets a user who is
	// at a limit set a config such as retention.ms.
	IncludedConfigBytes = 256
)

// Footprint is an amount of metadata in each measure.
type Footprint [numMeasures]int64

// Plus returns f with n times g added.
func (f Footprint) Plus(n int64, g Footprint) Footprint {
	for i := range f {
		f[i] += n * g[i]
	}
	return f
}

// TopicFootprint returns the footprint of the given numbers of topics and shards.
func TopicFootprint(topics, shards int) Footprint {
	t, s := int64(topics), int64(shards)
	return Footprint{MemoryBytes: t*objectMemoryBytes + s*shardMemoryBytes, Topics: t, Shards: s}
}

// Holding is the metadata that is charged to a tenant, or to one user in it. A stored Holding is immutable.
type Holding struct {
	Tenant string
	User   string // empty for the tenant's total, which includes the resources that have no owner
	Used   Footprint
}

func (h *Holding) compareKey(o *Holding) int { return compareNames(h.Tenant, o.Tenant, h.User, o.User) }

// Footprint returns the footprint of all metadata.
func (m *Image) Footprint() Footprint { return m.footprint }

// FootprintOf returns what is charged to a user, or to the whole tenant if user is empty.
func (m *Image) FootprintOf(tenant, user string) Footprint {
	if h, ok := m.holdings.get(&Holding{Tenant: tenant, User: user}); ok {
		return h.Used
	}
	return Footprint{}
}

// DiffHoldings returns the holdings that are new or changed in to, and those that only from has. In both lists, a
// tenant's total precedes the holdings of its users.
func DiffHoldings(from, to *Image) (put, removed []*Holding) { return from.holdings.diff(to.holdings) }

// ActAs makes user the owner of each resource that is created or enlarged from now on. Other resources keep their
// owners. A builder on which it was not called stores the owners that it is given.
func (b *Builder) ActAs(user string) {
	b.actor = &user
}

// resource is a part of the metadata that is charged to a tenant and to the user in its Owner field.
type resource interface {
	comparable
	// account returns the resource's tenant, its Owner field or nil, and its footprint.
	account() (tenant string, owner *string, f Footprint)
}

// recharge moves the charge for old to next, and sets next's owner as described at ActAs. Either may be nil.
func recharge[T resource](b *Builder, old, next T) {
	var none T
	was, is := holdingOf(old), holdingOf(next)
	if b.actor != nil && next != none {
		user := was.User
		if is.Used[MemoryBytes] > was.Used[MemoryBytes] {
			// The whole resource changes its owner, or one user could exhaust another's share by adding partitions.
			user = *b.actor
		}
		if _, owner, _ := next.account(); owner != nil && *owner != user {
			*owner = user
			is = holdingOf(next)
		}
	}
	if was != is {
		b.charge(&was, -1)
		b.charge(&is, 1)
	}
}

func holdingOf[T resource](r T) Holding {
	var none T
	if r == none {
		return Holding{}
	}
	tenant, owner, f := r.account()
	if owner == nil {
		return Holding{Tenant: tenant, Used: f}
	}
	return Holding{tenant, *owner, f}
}

// charge adds n times h to the cluster, to h's tenant and to h's user.
func (b *Builder) charge(h *Holding, n int64) {
	if h.Used == (Footprint{}) {
		return
	}
	add := func(user string) {
		next := &Holding{h.Tenant, user, b.m.FootprintOf(h.Tenant, user).Plus(n, h.Used)}
		if next.Used == (Footprint{}) {
			b.m.holdings = b.m.holdings.remove(b.owner, next)
		} else {
			b.m.holdings = b.m.holdings.put(b.owner, next)
		}
	}
	b.m.footprint = b.m.footprint.Plus(n, h.Used)
	add("")
	if h.User != "" {
		add(h.User)
	}
}

func (t *Tenant) account() (string, *string, Footprint) { //nolint:unparam // implements resource
	f := Footprint{MemoryBytes: objectMemoryBytes}
	for i := range t.Issuers {
		f[MemoryBytes] += int64(t.Issuers[i].Bytes())
	}
	return t.Name, nil, f
}

func (n *Namespace) account() (string, *string, Footprint) {
	return n.Tenant, &n.Owner, Footprint{MemoryBytes: objectMemoryBytes, Namespaces: 1}
}

func (t *Topic) account() (string, *string, Footprint) {
	if t.StoresCache() {
		return t.Tenant, nil, Footprint{}
	}
	f := TopicFootprint(1, len(t.Partitions))
	f[ConfigBytes] = int64(max(OverrideBytes(t.Overrides)-IncludedConfigBytes, 0))
	f[MemoryBytes] += f[ConfigBytes]
	if t.Tiered() {
		// Each Tier is charged in advance, so an UpdateTier can neither exceed a limit nor change the topic's owner.
		f[MemoryBytes] += int64(len(t.Partitions)) * tierMemoryBytes
	}
	return t.Tenant, &t.Owner, f
}

// A cache is charged for its topic in advance. The topic is created on first use, possibly by another user.
func (c *Cache) account() (string, *string, Footprint) {
	f := Footprint{MemoryBytes: objectMemoryBytes, Caches: 1}
	return c.Tenant, &c.Owner, f.Plus(1, TopicFootprint(1, int(c.Shards)))
}

func (q *ClientQuota) account() (string, *string, Footprint) {
	names := int64(len(q.Entity.User.Name) + len(q.Entity.Client.Name))
	return q.Entity.Tenant, &q.Owner, Footprint{MemoryBytes: objectMemoryBytes + names, ClientQuotas: 1}
}

func ruleFootprint(bytes int) Footprint {
	return Footprint{MemoryBytes: ruleMemoryBytes + int64(bytes), RuleBytes: int64(bytes)}
}

func (p *Policy) account() (string, *string, Footprint) {
	return p.Tenant, &p.Owner, ruleFootprint(p.Bytes()+len(p.Owner)).Plus(1, Footprint{Policies: 1})
}

func (g *Grouping) account() (string, *string, Footprint) {
	return g.Tenant, &g.Owner, ruleFootprint(g.Bytes()+len(g.Owner)).Plus(1, Footprint{Groupings: 1})
}

func (u *User) account() (string, *string, Footprint) {
	return u.Tenant, &u.Owner, ruleFootprint(u.Bytes() + len(u.Owner))
}

// Footprint returns what the login is charged.
func (l *Login) Footprint() Footprint { return ruleFootprint(l.Bytes() + len(l.Owner)) }

func (l *Login) account() (string, *string, Footprint) { return l.Tenant, &l.Owner, l.Footprint() }

func (r *Revocation) account() (string, *string, Footprint) {
	return r.Tenant, &r.Owner, ruleFootprint(r.Bytes() + len(r.Owner))
}

func (c *GroupConfig) account() (string, *string, Footprint) {
	return c.Tenant, &c.Owner, ruleFootprint(c.Bytes() + len(c.Owner))
}
