package controller

import (
	"github.com/felixlog/felix/metadata"
)

// streamCommand reads the fields of a stream, namespace, tenant or signing key command. It returns nil for any other
// kind.
func (r *reader) streamCommand(kind byte) metadata.Command {
	switch kind {
	case kindCreateTenantWithKey:
		key := r.newKey()
		if key.IsZero() {
			r.fail("missing key")
		}
		return metadata.CreateTenant{Key: key, Name: r.text(), DisplayName: r.text()}
	case kindCreateNamespaceV2:
		c := metadata.CreateNamespace{DisplayName: r.text()}
		if c.DisplayName == "" {
			r.fail("missing display name")
		}
		c.Tenant, c.Name = r.text(), r.text()
		return c
	case kindCreateStreams:
		c := metadata.CreateStreams{Streams: make([]metadata.NewStream, r.count(minNewStreamBytes))}
		for i := range c.Streams {
			c.Streams[i] = r.newStream()
		}
		return c
	case kindUpdateStream:
		return r.updateStream()
	case kindDeleteNamespace:
		return metadata.DeleteNamespace{Tenant: r.text(), Name: r.text()}
	case kindDeleteTenant:
		return metadata.DeleteTenant{Name: r.text()}
	case kindInitializeTenant:
		return r.initializeTenant()
	case kindPutSigningKey:
		return metadata.PutSigningKey{Tenant: r.text(), Key: r.newKey()}
	case kindActivateSigningKey:
		return metadata.ActivateSigningKey{Tenant: r.text(), ID: r.text()}
	case kindRetireSigningKey:
		return metadata.RetireSigningKey{Tenant: r.text(), ID: r.text()}
	default:
		return nil
	}
}

// Flag bits of an encoded metadata.NewStream.
const (
	flagStreamDurable = 1 << iota
	flagAnyRouting
	streamFlags = 1<<iota - 1
)

const minNewStreamBytes = minTopicRefBytes + 10

func (r *reader) newStream() metadata.NewStream {
	n := metadata.NewStream{TopicRef: r.topicRef()}
	f := r.flags(streamFlags)
	n.Durable, n.AnyRouting = f&flagStreamDurable != 0, f&flagAnyRouting != 0
	n.Kind, n.Consistency = metadata.StreamKind(r.byte()), metadata.Consistency(r.byte())
	n.Delivery, n.Routing = metadata.Delivery(r.byte()), metadata.Routing(r.byte())
	n.Shards, n.ReplicationFactor = r.int32(), r.int16()
	n.Retention, n.Region = r.retention(), r.text()
	return n
}

func (r *reader) retention() metadata.Retention {
	return metadata.Retention{Ms: r.int(), Bytes: r.int()}
}

// Flag bits that mark the fields present in an encoded metadata.UpdateStream.
const (
	hasRetention = 1 << iota
	hasDelivery
	hasDurable
	isDurable   // the value of Durable, if hasDurable is set
	updateFlags = 1<<iota - 1
)

func (r *reader) updateStream() metadata.UpdateStream {
	c := metadata.UpdateStream{Stream: r.topicRef()}
	f := r.flags(updateFlags)
	c.Consistency = metadata.Consistency(r.byte())
	if f&hasRetention != 0 {
		p := r.retention()
		c.Retention = &p
	}
	if f&hasDelivery != 0 {
		d := metadata.Delivery(r.byte())
		c.Delivery = &d
	}
	switch {
	case f&hasDurable != 0:
		durable := f&isDurable != 0
		c.Durable = &durable
	case f&isDurable != 0:
		r.fail("durable value without its presence flag")
	}
	return c
}

// resourceCommand reads the fields of a cache, access rule or placement command. It returns nil for any other kind.
func (r *reader) resourceCommand(kind byte) metadata.Command {
	switch kind {
	case kindCreateResources:
		return r.createResources()
	case kindUpdateCache:
		c := metadata.UpdateCache{Tenant: r.text(), Namespace: r.text(), Name: r.text()}
		if r.bool() {
			name := r.text()
			c.DisplayName = &name
		}
		return c
	case kindDeleteCache:
		ref := r.topicRef()
		return metadata.DeleteCache{Tenant: ref.Tenant, Namespace: ref.Namespace, Name: ref.Name, ID: ref.ID}
	case kindPutPolicy:
		return metadata.PutPolicy{Policy: r.policy()}
	case kindDeletePolicy:
		return metadata.DeletePolicy{Policy: r.policy()}
	case kindPutGrouping:
		return metadata.PutGrouping{Grouping: r.grouping()}
	case kindDeleteGrouping:
		return metadata.DeleteGrouping{Grouping: r.grouping()}
	case kindPausePlacement:
		return metadata.PausePlacement{Paused: r.bool()}
	default:
		return nil
	}
}

// createResources reads a CreateResources command. Empty lists decode as nil.
func (r *reader) createResources() metadata.Command {
	var c metadata.CreateResources
	if n := r.count(minNewStreamBytes); n > 0 {
		c.Streams = make([]metadata.NewStream, n)
	}
	for i := range c.Streams {
		c.Streams[i] = r.newStream()
	}
	if n := r.count(minNewCacheBytes); n > 0 {
		c.Caches = make([]metadata.NewCache, n)
	}
	for i := range c.Caches {
		c.Caches[i] = r.newCache()
	}
	return c
}

// minNewCacheBytes is the minimum encoded size of a metadata.NewCache.
const minNewCacheBytes = minTopicRefBytes + 1 + 1 + 1 + 1

func (r *reader) newCache() metadata.NewCache {
	return metadata.NewCache{
		TopicRef: r.topicRef(), DisplayName: r.text(), Shards: r.int32(), ReplicationFactor: r.int16(),
		Consistency: metadata.Consistency(r.byte()),
	}
}

func (r *reader) newKey() metadata.NewSigningKey {
	k := metadata.NewSigningKey{ID: r.text()}
	if seed := r.text(); seed != "" {
		k.Seed = []byte(seed)
	}
	return k
}

// minQuotaEntityBytes is the minimum encoded size of a metadata.QuotaEntity.
const minQuotaEntityBytes = 1 + 2 + 2

func (r *reader) quotaEntity() metadata.QuotaEntity {
	e := metadata.QuotaEntity{Tenant: r.text()}
	for _, n := range [...]*metadata.QuotaName{&e.User, &e.Client} {
		if n.Kind = metadata.QuotaNameKind(r.byte()); n.Kind > metadata.QuotaNamed {
			r.fail("unknown kind of entity name")
		}
		n.Name = r.text()
	}
	return e
}

func (r *reader) quotaChange() metadata.QuotaChange {
	c := metadata.QuotaChange{Entity: r.quotaEntity()}
	c.Rates = make([]metadata.RateChange, r.count(2))
	for i := range c.Rates {
		c.Rates[i] = metadata.RateChange{Rate: metadata.QuotaRate(r.byte()), Value: r.int()}
	}
	return c
}

// Minimum encoded sizes of access rules.
const (
	minPolicyBytes   = 4
	minGroupingBytes = 3
)

func (r *reader) policy() metadata.Policy {
	return metadata.Policy{Tenant: r.text(), Subject: r.text(), Object: r.text(), Action: r.text()}
}

func (r *reader) grouping() metadata.Grouping {
	return metadata.Grouping{Tenant: r.text(), User: r.text(), Role: r.text()}
}

// initializeTenant reads an InitializeTenant command. Empty lists decode as nil.
func (r *reader) initializeTenant() metadata.Command {
	c := metadata.InitializeTenant{Name: r.text(), DisplayName: r.text(), Key: r.newKey()}
	if n := r.count(minPolicyBytes); n > 0 {
		c.Policies = make([]metadata.Policy, n)
	}
	for i := range c.Policies {
		c.Policies[i] = r.policy()
	}
	if n := r.count(minGroupingBytes); n > 0 {
		c.Groupings = make([]metadata.Grouping, n)
	}
	for i := range c.Groupings {
		c.Groupings[i] = r.grouping()
	}
	return c
}
