package api

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/felixlog/felix/admin/action"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/metadata"
)

// A new route needs a decision: if it can delete or skip records, jobs or keys, it needs a preview.
func TestEveryRouteThatDeletesDataHasAPreview(t *testing.T) {
	kinds := map[string]string{}
	for kind, operations := range map[string]string{
		"previewed": `changeTopic changeTopicDefaults deleteGroup deleteQueue deleteTopic drainNode failOverMirror
			promoteMirror releaseAccount removeCache removeNamespace removeNode removeTenant resetGroup seekQueue trimStream`,
		// These are for programs. felixctl and the console use the previewed route on the same planner.
		"unguarded": `deleteCache deleteNamespace deleteStream deleteTenant patchStream patchTopicConfigs`,
		// The request names the loss that a GET has shown, or has dry_run in its body.
		"confirmed in the body": `abandonShard acceptTierLoss rebalance startMove`,
		"keeps data": `activateKey addPartitions addSecret advertiseListeners cancelMove cancelPromotion createCache
			createGrouping createMirror createNamespace createPolicy createResources createStream createTenant createTopic
			createUser deleteGrouping deleteIssuer deleteMirror deleteNamespaceQuota deletePolicy deleteTenantQuota deleteUser
			devToken discardSecret exchangeToken finalizeFeature initializeTenant patchCache patchMirror patchNamespaceQuota
			patchQueueSettings patchTenantQuota pauseMirror pausePlacement putIssuer refreshToken removeController resumeMirror
			resumePlacement retireKey retireSecret revokeNode revokePrincipal stageKey takeOverTier throttleMoves updateNode`,
	} {
		for id := range strings.FieldsSeq(operations) {
			kinds[id] = kind
		}
	}
	for _, rt := range allRoutes() {
		hasDryRun := slices.ContainsFunc(rt.query, func(p parameter) bool { return p.name == "dry_run" })
		switch kind := kinds[rt.operationID()]; {
		case rt.method == http.MethodGet:
		case kind == "":
			t.Errorf("%s is not listed", rt.operationID())
		case kind == "previewed" && !hasDryRun:
			t.Errorf("%s has no dry run", rt.operationID())
		}
		delete(kinds, rt.operationID())
	}
	if len(kinds) > 0 {
		t.Errorf("no such routes: %v", kinds)
	}
}

func TestScopeDeletionLosesNoMoreThanItsPreviewHasShown(t *testing.T) {
	for path, name := range map[string]string{nsPath + "/delete": "namespace ns", "/v1/tenants/acme/delete": "tenant acme"} {
		r := newActionFixture(t)
		token := r.admin
		if name == "tenant acme" {
			token = r.operatorToken()
		}
		r.setQueue(0, action.QueueState{Unfinished: 3})
		shown := name + " with 1 topic (16 records) and 0 caches (no keys), including up to 3 unfinished jobs$"
		confirmed := r.preview(path, token, `{}`, shown)
		r.rejects(http.StatusConflict, path, token, `{}`, "3 unfinished jobs")
		r.rejects(http.StatusConflict, path, token, `{"unfinished_jobs":3,"max_records":15}`, "16 records")
		r.expect(http.StatusNoContent, http.MethodDelete, actionStream, r.admin, "")
		r.create()
		r.rejects(http.StatusConflict, path, token, confirmed, "has gained or lost")
		confirmed = r.preview(path, token, `{}`, shown)
		r.expect(http.StatusCreated, http.MethodPost, nsPath+"/caches", r.admin, `{"cache":"c"}`)
		r.rejects(http.StatusConflict, path, token, confirmed, "has gained or lost")
		r.propose(metadata.PlaceCache{Tenant: acme, Namespace: "ns", Name: "c"})
		r.preview(path, token, `{}`, "(16 records) and 1 cache (up to 8 keys)")
		r.shards.down[1], r.shards.queues[0] = true, nil
		r.rejects(http.StatusConflict, path, token, `{}`, "an unknown number")
		r.expect(http.StatusOK, http.MethodPost, path, token, r.preview(path, token, `{}`, "(all records) and 1 cache"))
		if r.c.Image().Topic(acme, "ns", "s") != nil {
			t.Errorf("the %s still has its topic", name)
		}
	}
}

func TestNamespacePreviewCountsNeitherHiddenNorInMemoryTopics(t *testing.T) {
	r := newActionFixture(t)
	r.expect(http.StatusCreated, http.MethodPost, nsPath+"/streams", r.admin, `{"stream":"memory"}`)
	r.preview(nsPath+"/delete", r.admin, `{}`, "(16 records, and all records of 1 uncounted topic) and 0 caches (no keys)$")
	r.putPolicy(auth.AllUsers, "deny kafka.describe", "kafka-topic:acme/ns.s")
	r.preview(nsPath+"/delete", r.admin, `{}`, "(0 records, and all records of 2 uncounted topics)")
	r.rejects(http.StatusConflict, nsPath+"/delete", r.admin, `{}`, "an unknown number")
	r.rejects(http.StatusConflict, nsPath+"/delete", r.admin, `{"max_records":0,"unfinished_jobs":-1}`, "uncounted")
	if confirmed := r.preview(nsPath+"/delete", r.admin, `{}`, "uncounted"); !strings.Contains(confirmed, `"max_records":0`) {
		t.Errorf("the request %s does not limit the records that were counted", confirmed)
	}
	r.expect(http.StatusNoContent, http.MethodDelete, nsPath, r.admin, "") // this route has no guards
}

func TestCacheDeletionSparesACacheThatWasCreatedAgain(t *testing.T) {
	r, cache := newActionFixture(t), nsPath+"/caches/c"
	r.expect(http.StatusCreated, http.MethodPost, nsPath+"/caches", r.admin, `{"cache":"c"}`)
	confirmed := r.preview(cache+"/delete", r.admin, `{}`, "delete cache c (no keys)$")
	r.expect(http.StatusNoContent, http.MethodDelete, cache, r.admin, "")
	r.expect(http.StatusCreated, http.MethodPost, nsPath+"/caches", r.admin, `{"cache":"c"}`)
	r.rejects(http.StatusConflict, cache+"/delete", r.admin, confirmed, "created again")
	r.expect(http.StatusOK, http.MethodPost, cache+"/delete", r.admin, `{}`)
}
