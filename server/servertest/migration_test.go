package servertest_test

import (
	"archive/zip"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"os"
	"slices"
	"testing"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/server/servertest"
)

// The old data has the group billing, with an offset for the topic orders, and the transactional ID payer.
func TestFinalizingReplacesImpliedGroupsAndTransactionsWithExactACLs(t *testing.T) {
	archive, err := zip.OpenReader("testdata/c0167e0.zip")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	if err := errors.Join(os.CopyFS(dir, archive), archive.Close()); err != nil {
		t.Fatal(err)
	}
	s := servertest.Start(t, servertest.WithDataDir(dir))
	checkOldKafkaData(t, s) // waits for the coordinators
	for _, p := range []apitypes.Policy{
		{Subject: "role:team", Action: "ns.manage", Object: "namespace:default/default"},
		{Subject: "user:elsewhere", Action: "stream.subscribe", Object: "stream:default/sandbox/*"},
		{Subject: "user:named", Action: "group.consume", Object: "group:default/default/orders/nightly"},
		{Subject: "user:one-topic", Action: "stream.publish", Object: "stream:default/default/orders"},
	} {
		s.CallAPI(http.MethodPost, "/v1/tenants/default/rbac/policies", p)
	}
	s.CallAPI(http.MethodPost, "/v1/tenants/default/rbac/groupings", apitypes.Grouping{User: "user:shop", Role: "role:team"})
	mayJoin := func(group string) bool {
		query := url.Values{"subject": {"user:shop"}, "permission": {"kafka.read:kafka-group:default/" + group}}
		var e apitypes.Explanation
		err := json.Unmarshal(s.CallAPI(http.MethodGet, "/v1/tenants/default/rbac/explain?"+query.Encode(), nil), &e)
		return err == nil && e.Allowed
	}
	finalize := func(query string) (granted []string) {
		var out apitypes.Finalized
		body := s.CallAPI(http.MethodPost, "/v1/fleet/features/metadata_v4/finalize"+query, struct{}{})
		if err := json.Unmarshal(body, &out); err != nil {
			t.Fatal(err)
		}
		for _, p := range out.Granted {
			granted = append(granted, p.Subject+" "+p.Action+" "+p.Object)
		}
		return granted
	}
	want := []string{
		"user:named kafka.read kafka-group:default/nightly",
		"user:shop kafka.read kafka-group:default/billing", "user:shop kafka.write kafka-txn:default/payer",
	}
	if got := finalize("?dry_run=true"); !slices.Equal(got, want) || !mayJoin("new") {
		t.Errorf("a dry run granted %q, want %q and no change", got, want)
	}
	if got := finalize(""); !slices.Equal(got, want) {
		t.Errorf("granted %q, want %q", got, want)
	}
	s.Kill()
	s.Restart()
	if got := finalize(""); len(got) > 0 || !mayJoin("billing") || mayJoin("new") {
		t.Errorf("after a restart: granted %q again; billing %v, new %v", got, mayJoin("billing"), mayJoin("new"))
	}
}
