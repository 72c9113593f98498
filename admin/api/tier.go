package api

import (
	"cmp"
	"net/http"
	"strconv"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/admin/health"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

// maxCheckIDBytes limits the ID that a client chooses for a check.
const maxCheckIDBytes = 64

func tierRoutes() []route {
	const path = "/v1/tenants/{tenant}/namespaces/{namespace}/streams/{stream}/tier"
	return []route{
		{
			method: http.MethodGet, path: path, auth: authPathTenant, perm: "stream.manage on the stream",
			summary: "List the offsets and bytes that each shard has in the object store", handle: getStreamTier,
			query: []parameter{visibleParameter}, responses: map[int]any{http.StatusOK: apitypes.StreamTier{}},
			extraErrors: []int{http.StatusNotFound},
		},
		{
			method: http.MethodGet, path: path + "/check", auth: authPathTenant, perm: "stream.manage on the stream",
			summary: "Compare a shard's manifest with the object store (repeat until done)", handle: checkTier,
			query: []parameter{
				{name: "shard", description: "The shard to check. Defaults to 0.", schema: object{"type": "integer"}},
				{name: "read_all", description: "Also download and verify every object.", schema: boolSchema},
				{name: "id", description: "A name of up to 64 bytes that is unique to this check.", schema: stringSchema},
			},
			responses:   map[int]any{http.StatusOK: apitypes.TierCheck{}},
			extraErrors: []int{http.StatusNotFound, http.StatusConflict, http.StatusServiceUnavailable},
		},
		{
			method: http.MethodPost, path: path + "/accept-loss", auth: authPathTenant, perm: "stream.manage on the stream",
			summary: "Give up the records of a missing or corrupt object (repeat until done)", handle: acceptTierLoss,
			request: apitypes.TierLossRequest{}, responses: map[int]any{http.StatusOK: apitypes.TierCheck{}},
			extraErrors: []int{http.StatusNotFound, http.StatusConflict, http.StatusServiceUnavailable},
		},
		{
			method: http.MethodGet, path: "/v1/tier/takeover", auth: authAnyTenant, perm: "node.view on cluster:*",
			summary: "Show whether this cluster owns the object store", handle: previewTierTakeover,
			responses:   map[int]any{http.StatusOK: apitypes.TierTakeover{}},
			extraErrors: []int{http.StatusConflict, http.StatusServiceUnavailable},
		},
		{
			method: http.MethodPost, path: "/v1/tier/takeover", auth: authAnyTenant, perm: "node.manage on cluster:*",
			summary: "Make this cluster the owner of the object store (repeat until it is)", handle: takeOverTier,
			request: apitypes.TierTakeoverRequest{}, responses: map[int]any{http.StatusOK: apitypes.TierTakeover{}},
			extraErrors: []int{http.StatusConflict, http.StatusServiceUnavailable},
		},
	}
}

func getStreamTier(c *call) (response, error) {
	t, err := visibleStream(c)
	if err != nil {
		return response{}, err
	}
	out := apitypes.StreamTier{Items: []apitypes.ShardTier{}}
	for i := 0; t.Tiered() && i < len(t.Partitions); i++ {
		item := apitypes.ShardTier{Shard: i, Start: -1, End: -1}
		if tier := t.Partitions[i].Tier; tier != nil {
			item.Objects, item.Bytes = tier.Objects, tier.Bytes
			if tier.Start < tier.End {
				item.Start, item.End = int64(tier.Start), int64(tier.End)
			}
		}
		out.Items = append(out.Items, item)
	}
	return ok(out), nil
}

func checkTier(c *call) (response, error) {
	t, err := c.stream(auth.KafkaDescribe)
	if err != nil {
		return response{}, err
	}
	req := health.TierCheckRequest{Shard: t.Shard(0)}
	if text, err := c.query("shard"); err != nil {
		return response{}, err
	} else if text != "" {
		index, err := strconv.ParseUint(text, 10, 31)
		if err != nil || int(index) >= len(t.Partitions) {
			return response{}, badRequest("shard must be from 0 to %d", len(t.Partitions)-1)
		}
		req.Shard = t.Shard(int32(index))
	}
	if req.ReadAll, err = c.boolQuery("read_all"); err != nil {
		return response{}, err
	}
	if req.ID, err = c.query("id"); err != nil {
		return response{}, err
	}
	return c.pollTierCheck(t, req)
}

func acceptTierLoss(c *call) (response, error) {
	var body apitypes.TierLossRequest
	if err := c.readBody(&body); err != nil {
		return response{}, err
	}
	if body.Lost.Start < 0 || body.Lost.End <= body.Lost.Start {
		return response{}, badRequest("lost must have a start_offset of at least 0, and a higher end_offset")
	}
	t, err := c.stream(auth.KafkaDelete)
	switch {
	case err != nil:
		return response{}, err
	case body.Shard < 0 || body.Shard >= len(t.Partitions):
		return response{}, badRequest("shard must be from 0 to %d", len(t.Partitions)-1)
	}
	return c.pollTierCheck(t, health.TierCheckRequest{Shard: t.Shard(int32(body.Shard)), ID: body.ID, Accept: body.Lost})
}

func (c *call) pollTierCheck(t *metadata.Topic, req health.TierCheckRequest) (response, error) {
	switch {
	case len(req.ID) > maxCheckIDBytes:
		return response{}, badRequest("id must not exceed %d bytes", maxCheckIDBytes)
	case !t.Tiered():
		return response{}, newError(http.StatusConflict, codeNotTiered,
			"%s has no records in the object store, because remote.storage.enable is not set", t.FullName())
	case c.server.opts.CheckTier == nil:
		return response{}, unavailable()
	}
	result, err := c.server.opts.CheckTier(c.ctx, req)
	if err != nil {
		return response{}, tierError(err)
	}
	return ok(result), nil
}

func previewTierTakeover(c *call) (response, error) {
	if err := c.authorizeCluster(auth.NodeView); err != nil {
		return response{}, err
	}
	return c.pollTierTakeover(apitypes.TierTakeoverRequest{})
}

func takeOverTier(c *call) (response, error) {
	var req apitypes.TierTakeoverRequest
	if err := c.readBody(&req); err != nil {
		return response{}, err
	}
	if err := cmp.Or(c.authorizeCluster(auth.NodeManage), required("claim", req.Claim)); err != nil {
		return response{}, err
	}
	return c.pollTierTakeover(req)
}

func (c *call) pollTierTakeover(req apitypes.TierTakeoverRequest) (response, error) {
	switch t := c.image.Tiering(); {
	case t.StoreID == "":
		return response{}, newError(http.StatusConflict, codeNotTiered, "the cluster has no records in an object store")
	case c.server.opts.TakeOverTier == nil:
		return response{}, unavailable()
	}
	result, err := c.server.opts.TakeOverTier(c.ctx, req)
	if err != nil {
		return response{}, tierError(err)
	}
	return ok(result), nil
}

func tierError(err error) error {
	if errcode.Of(err) == errcode.PolicyViolation {
		return newError(http.StatusConflict, metadata.ConflictTierStore, "%s", errcode.ClientMessage(err))
	}
	return newError(http.StatusServiceUnavailable, codeUnavailable, "%s", errcode.ClientMessage(err))
}
