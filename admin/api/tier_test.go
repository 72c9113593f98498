package api

import (
	"context"
	"net/http"
	"testing"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/admin/health"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

func TestTierRoutesPassTheirParametersAndReturnTheResult(t *testing.T) {
	var got health.TierCheckRequest
	var takeoverErr error
	r := newFixture(t, func(o *Options) {
		o.CheckTier = func(_ context.Context, req health.TierCheckRequest) (apitypes.TierCheck, error) {
			if got = req; req.ID == "down" {
				return apitypes.TierCheck{}, errcode.New(errcode.NotReady, "no leader")
			}
			return apitypes.TierCheck{Done: true, Objects: 3, Bytes: 100}, nil
		}
		o.TakeOverTier = func(_ context.Context, req apitypes.TierTakeoverRequest) (apitypes.TierTakeover, error) {
			return apitypes.TierTakeover{State: apitypes.TierOwnedByOther, Claim: req.Claim}, takeoverErr
		}
	})
	finalizeAllFeatures(r)
	admin := r.adminToken(acme)
	r.expect(http.StatusCreated, http.MethodPost, nsPath+"/streams", admin, `{"stream":"s","durable":true,"shards":2}`)
	topic := r.c.Image().Topic(acme, "ns", "s")
	r.propose(metadata.ReportTierStore{Broker: topic.Partitions[0].Leader, Store: metadata.TierStore{ID: "store"}})
	r.propose(metadata.SetTopicConfigs{Topics: []metadata.TopicConfigChange{{
		Topic:   metadata.TopicRef{ID: topic.ID},
		Changes: []kafkaconfig.ConfigChange{{Name: "remote.storage.enable", Value: "true"}},
	}}})
	checkJSON(t, r.expect(http.StatusOK, http.MethodGet, nsPath+"/streams/s/tier/check?shard=1&read_all=true&id=a", admin, ""),
		`{"done":true,"objects":3,"size_bytes":100,"unlisted_objects":0}`)
	if want := (health.TierCheckRequest{Shard: topic.Shard(1), ReadAll: true, ID: "a"}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}

	const accept = nsPath + "/streams/s/tier/accept-loss"
	r.expect(http.StatusBadRequest, http.MethodPost, accept, admin, `{"partition":1,"lost":{"start_offset":3,"end_offset":5}}`)
	r.expect(http.StatusOK, http.MethodPost, accept, admin, `{"shard":1,"lost":{"start_offset":3,"end_offset":5}}`)
	if want := (health.TierCheckRequest{Shard: topic.Shard(1), Accept: apitypes.OffsetRange{Start: 3, End: 5}}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
	r.expect(http.StatusServiceUnavailable, http.MethodPost, accept, admin, `{"id":"down","lost":{"start_offset":3,"end_offset":5}}`)

	r.propose(metadata.ClaimTierStore{Broker: topic.Partitions[0].Leader, StoreID: "store"})
	for status, err := range map[int]error{
		http.StatusOK:                 nil,
		http.StatusConflict:           errcode.New(errcode.PolicyViolation, "the owner is running"),
		http.StatusServiceUnavailable: errcode.New(errcode.StorageFailed, "the store is down"),
	} {
		takeoverErr = err
		r.expect(status, http.MethodGet, "/v1/tier/takeover", r.operatorToken(), "")
		if res := r.expect(status, http.MethodPost, "/v1/tier/takeover", r.operatorToken(), `{"claim":"c"}`); err == nil && res.body["claim"] != "c" {
			t.Errorf("got %s", res)
		}
	}
}
