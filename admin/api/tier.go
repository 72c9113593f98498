package api

import (
	"net/http"
	"strconv"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
)

// maxCheckIDBytes limits the ID that a client chooses for a check.
const maxCheckIDBytes = 64

// TierCheckRequest starts a check of a shard's objects, or polls the check that an equal request has started.
type TierCheckRequest struct {
	Shard   ids.ShardID
	ReadAll bool
	ID      string // chosen by the client, so that it never gets the result of an earlier check
}

func tierRoutes() []route {
	const path = "/v1/tenants/{tenant}/namespaces/{namespace}/streams/{stream}/tier"
	return []route{
		{
			method: http.MethodGet, path: path, auth: authPathTenant, perm: "stream.manage on the stream",
			summary: "List the offsets and bytes that each shard has in the object store", handle: getStreamTier,
			query:       []parameter{visibleParameter},
			responses:   map[int]any{http.StatusOK: apitypes.StreamTier{}},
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
	req := TierCheckRequest{Shard: t.Shard(0)}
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
	switch req.ID, err = c.query("id"); {
	case err != nil:
		return response{}, err
	case len(req.ID) > maxCheckIDBytes:
		return response{}, badRequest("id must not exceed %d bytes", maxCheckIDBytes)
	case !t.Tiered(): // this also keeps the call from nodes that do not support metadata version 2
		return response{}, newError(http.StatusConflict, codeNotTiered,
			"%s has no records in the object store, because remote.storage.enable is not set", t.FullName())
	case c.server.opts.CheckTier == nil:
		return response{}, unavailable()
	}
	result, err := c.server.opts.CheckTier(c.ctx, req)
	if err != nil {
		return response{}, newError(http.StatusServiceUnavailable, codeUnavailable, "%s", errcode.ClientMessage(err))
	}
	return ok(result), nil
}
