package broker

import (
	"cmp"
	"context"

	"github.com/felixlog/felix/metadata"
)

// CacheTopic returns the internal topic that stores c, and creates it on first use. The front end must authorize the
// caller first.
func (b *Broker) CacheTopic(ctx context.Context, caller *Caller, c *metadata.Cache) (*metadata.Topic, error) {
	if t := b.Image().TopicByID(c.ID); t != nil {
		return t, nil
	}
	res, err := b.opts.Metadata.Propose(ctx,
		caller.guard(metadata.PlaceCache{Tenant: c.Tenant, Namespace: c.Namespace, Name: c.Name}))
	image := b.Image()
	if t := image.TopicByID(c.ID); t != nil {
		return t, nil
	}
	if now := image.Cache(c.Tenant, c.Namespace, c.Name); now == nil || now.ID != c.ID {
		return nil, ErrUnknownShard
	}
	return nil, cmp.Or[error](err, res.Err, ErrNoLeader)
}

// DiskFull reports whether the node is rejecting client writes for lack of disk space.
func (b *Broker) DiskFull() bool { return b.opts.Shared.Reserve.Full() }
