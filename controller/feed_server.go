package controller

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/felixlog/felix/controller/internal/metadatapb"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

const (
	// feedWait is how long the leader holds a feed request while nothing changes.
	feedWait = 200 * time.Millisecond
	// feedChunkBytes lets a response arrive well within leaderTimeout, also if several nodes share a slow link.
	feedChunkBytes = 256 << 10
)

// feedRequest asks for the changes after Version. If Offset is not zero, it continues the delta that leads to Target.
type feedRequest struct {
	Version, Target uint64
	Offset          int
}

// feedResponse holds a part of the delta to version Target. Chunk is empty if nothing changed.
type feedResponse struct {
	Members []Member
	Target  uint64
	Chunk   []byte
	More    bool
}

// feedServer sends metadata to the nodes that are not members. It remembers the last image sent to each node, which
// is the base of that node's next delta.
type feedServer struct {
	c        *Controller
	sessions sync.Map // ids.NodeID to feedSession
}

type feedSession struct {
	from  uint64
	image *metadata.Image
	delta []byte // nil once it has been sent
}

func (f *feedServer) serve(ctx context.Context, node ids.NodeID, req feedRequest) (feedResponse, error) {
	resp := feedResponse{Members: f.c.group.Members()}
	stored, _ := f.sessions.Load(node)
	s, _ := stored.(feedSession)
	if req.Offset == 0 {
		if s = f.next(ctx, s.image, req.Version); s.delta == nil {
			f.sessions.Store(node, s)
			return resp, nil
		}
	} else if req.Offset < 0 || req.Offset >= len(s.delta) || s.from != req.Version || s.image.Version() != req.Target {
		return resp, nil // the node starts again
	}
	end := min(req.Offset+feedChunkBytes, len(s.delta))
	resp.Target, resp.Chunk, resp.More = s.image.Version(), s.delta[req.Offset:end], end < len(s.delta)
	if !resp.More {
		s.delta = nil
	}
	f.sessions.Store(node, s)
	return resp, nil
}

// next waits for an image newer than version and encodes the changes. base is the image last sent to the node.
func (f *feedServer) next(ctx context.Context, base *metadata.Image, version uint64) feedSession {
	if m := f.c.Image(); m.Version() == version {
		base = m
	} else if base != nil && base.Version() != version {
		base = nil
	}
	ctx, cancel := context.WithTimeout(ctx, feedWait)
	defer cancel()
	if f.c.WaitVersion(ctx, version+1) != nil {
		return feedSession{image: base}
	}
	m := f.c.Image()
	d := newDelta(base, m)
	d.ImageVersion = version
	d.Logins, d.RemovedLogins = loginsForBrokers(d.Logins), loginsForBrokers(d.RemovedLogins)
	for _, t := range d.Tenants {
		t.KeyPairSeed = nil
		for i, k := range t.Keys {
			k.Seed, k.Public = nil, m.Tenant(t.Name).Keys[i].Public
		}
	}
	return feedSession{from: version, image: m, delta: appendDelta([]byte{entryFormat}, d)}
}

// loginsForBrokers reduces logins to what a node needs to verify access tokens. Only controllers verify refresh tokens,
// and an ID that is not public would let a broker end the login.
func loginsForBrokers(logins []*metadatapb.Login) []*metadatapb.Login {
	logins = slices.DeleteFunc(logins, func(l *metadatapb.Login) bool { return !l.HasPublicId })
	for _, l := range logins {
		l.Request, l.Digest = nil, nil
	}
	return logins
}
