package api

import (
	"context"
	"errors"
	"net/http"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/mirrorsource"
)

// fakeMirrors has a source that rejects the password "wrong".
type fakeMirrors struct{}

func (fakeMirrors) Validate(context.Context, *metadata.Mirror) error { return nil }

func (fakeMirrors) Now() time.Time { return time.Now() }

func (fakeMirrors) EndImportMode(context.Context, *metadata.Mirror) error { return nil }

func (fakeMirrors) Check(_ context.Context, m *metadata.Mirror) (apitypes.MirrorPlan, error) {
	if m.Source.Password == "wrong" {
		return apitypes.MirrorPlan{}, errors.New("rejected the user or password")
	}
	m.ClusterID = "source"
	return apitypes.MirrorPlan{Topics: []apitypes.PlannedTopic{}}, nil
}

func (fakeMirrors) Describe(_ context.Context, _ *metadata.Image, list ...*metadata.Mirror) []apitypes.Mirror {
	out := []apitypes.Mirror{}
	for _, m := range list {
		out = append(out, apitypes.Mirror{Name: m.Name, Addresses: []string{}, Topics: []apitypes.MirroredTopic{}})
	}
	return out
}

// CheckStop blocks the promotion of all topics.
func (fakeMirrors) CheckStop(
	_ context.Context, image *metadata.Image, m *metadata.Mirror, stop apitypes.MirrorStop,
) apitypes.MirrorCheck {
	blocks := len(m.TopicsIn(image)) > 0 && len(stop.Topics)+len(stop.LeftOut) == 0 && !stop.Failover
	return apitypes.MirrorCheck{Topics: []string{}, Findings: []apitypes.MirrorFinding{{Kind: "failed", Blocks: blocks}}}
}

// finalizeAllFeatures finalizes the features that the fixture lacks.
func finalizeAllFeatures(r *fixture) {
	for _, name := range metadata.AllFeatures.Names() {
		feature, _ := metadata.ParseFeature(name)
		r.propose(metadata.FinalizeFeature{Feature: feature})
	}
}

func TestMirrorChangesOnlyAfterItsSourceWasChecked(t *testing.T) {
	r := newFixture(t)
	token := r.token(acme, permNodeManage, permOperator)
	const create = `{"name":"m","addresses":["a:1"],"password":"right"}`
	if res := r.expect(409, http.MethodPost, "/v1/mirrors", token, create); !strings.Contains(res.String(), "dense_offsets") {
		t.Errorf("got %s", res)
	}
	finalizeAllFeatures(r)
	r.expect(404, http.MethodPost, "/v1/mirrors", token, `{"name":"m","tenant_id":"missing"}`)
	r.expect(409, http.MethodPost, "/v1/mirrors", token, `{"name":"m","password":"wrong"}`)
	r.expect(200, http.MethodPost, "/v1/mirrors?dry_run=true", token, create)
	r.expect(201, http.MethodPost, "/v1/mirrors", token, create)
	r.expect(409, http.MethodPost, "/v1/mirrors", token, create)

	r.expect(200, http.MethodGet, "/v1/mirrors/m", r.token(acme, permNodeView), "")
	r.expect(403, http.MethodPatch, "/v1/mirrors/m", r.adminToken(acme), `{"addresses":["b:1"]}`)

	for _, exposing := range []string{`{"addresses":["b:1"]}`, `{"mechanism":"PLAIN"}`, `{"tls":true,"ca":"other"}`} {
		r.expect(400, http.MethodPatch, "/v1/mirrors/m", token, exposing)
	}
	r.expect(204, http.MethodPatch, "/v1/mirrors/m", token, `{"addresses":["b:1"],"password":"right"}`)
	r.expect(204, http.MethodPatch, "/v1/mirrors/m", token, `{"registry_url":"https://a","registry_password":"right"}`)
	r.expect(400, http.MethodPatch, "/v1/mirrors/m", token, `{"registry_url":"https://b"}`)

	r.expect(204, http.MethodPost, "/v1/mirrors/m/pause", token, "")
	r.expect(409, http.MethodPatch, "/v1/mirrors/m", token, `{"password":"wrong"}`)
	r.expect(204, http.MethodPatch, "/v1/mirrors/m", token, `{"bytes_per_second":5}`)
	if m := r.c.Image().Mirror("m"); m.Source.Password != "right" || m.BytesPerSecond != 5 || !m.Paused || m.Tenant != acme {
		t.Errorf("got %+v", m)
	}
	r.expect(204, http.MethodPost, "/v1/mirrors/m/resume", token, "")

	id := ids.NewTopicID()
	r.propose(metadata.SyncMirror{Name: "m", ClusterID: "source", Topics: []metadata.SourceTopic{{
		ID: id, New: &metadata.NewSourceTopic{Name: "orders", Starts: []ids.Offset{0}, ReplicationFactor: 1},
	}}})
	const copied = "/v1/tenants/acme/namespaces/default/streams/orders"
	r.expect(409, http.MethodPost, copied+"/partitions", r.adminToken(acme), `{"count":2}`)
	r.expect(409, http.MethodPatch, copied+"/configs", r.adminToken(acme), `{"set":{"cleanup.policy":"compact"}}`)
	r.expect(400, http.MethodPost, "/v1/mirrors/m/promote", token, `{"topics":["other"]}`)
	r.expect(400, http.MethodPost, "/v1/mirrors/m/promote", token, `{"timeout_ms":1}`)
	r.expect(403, http.MethodPost, "/v1/mirrors/m/failover", r.adminToken(acme), `{}`)
	r.expect(204, http.MethodPost, "/v1/mirrors/m/pause", token, "")
	r.expect(409, http.MethodPost, "/v1/mirrors/m/promote", token, `{"topics":["orders"]}`)
	r.expect(204, http.MethodPost, "/v1/mirrors/m/resume", token, "")
	r.expect(409, http.MethodPost, "/v1/mirrors/m/promote", token, `{}`)
	r.expect(400, http.MethodPost, "/v1/mirrors/m/failover", token, `{"topics":[]}`)
	r.expect(200, http.MethodPost, "/v1/mirrors/m/promote?dry_run=true", token, `{}`)
	r.expect(200, http.MethodPost, "/v1/mirrors/m/failover?dry_run=true", token, `{}`)
	if !r.c.Image().TopicByID(id).InMirrorState(metadata.Mirroring) {
		t.Error("a dry run or a refused request has changed the topic")
	}
	r.expect(204, http.MethodPost, "/v1/mirrors/m/promote", token, `{"topics":["orders"]}`)
	r.expect(409, http.MethodDelete, "/v1/mirrors/m", token, "")
	r.expect(204, http.MethodDelete, "/v1/mirrors/m?delete_topics=true", token, "")
	if r.c.Image().TopicByID(id) != nil || r.c.Image().Mirror("m") != nil {
		t.Error("the mirror or its topic remains")
	}
}

func TestChangingAMirrorRequiresBothManagePermissions(t *testing.T) {
	r := newFixture(t)
	finalizeAllFeatures(r)
	r.expect(201, http.MethodPost, "/v1/mirrors", r.token(acme, permNodeManage, permOperator), `{"name":"m"}`)
	for _, permission := range []string{permNodeManage, permOperator} {
		token := r.token(acme, permission, permTenant)
		r.expect(403, http.MethodPost, "/v1/mirrors", token, `{"name":"n"}`)
		r.expect(403, http.MethodPost, "/v1/mirrors?dry_run=true", token, `{"name":"n"}`)
		r.expect(403, http.MethodPatch, "/v1/mirrors/m", token, `{"bytes_per_second":5}`)
		r.expect(403, http.MethodDelete, "/v1/mirrors/m", token, "")
		for _, action := range []string{"pause", "resume", "promote", "failover"} {
			r.expect(403, http.MethodPost, "/v1/mirrors/m/"+action, token, `{}`)
		}
	}
}

func TestEmptyListNeverSelectsEverything(t *testing.T) {
	r := newFixture(t)
	finalizeAllFeatures(r)
	token := r.token(acme, permNodeManage, permOperator)
	r.expect(201, http.MethodPost, "/v1/mirrors", token, `{"name":"m","include":["a"],"exclude":["b"]}`)
	for _, field := range []string{`"include":[]`, `"include_groups":[]`, `"ca":""`, `"certificate":""`} {
		r.expect(400, http.MethodPost, "/v1/mirrors", token, `{"name":"n",`+field+`}`)
		r.expect(400, http.MethodPatch, "/v1/mirrors/m", token, `{`+field+`}`)
	}
	r.expect(400, http.MethodPost, "/v1/mirrors/m/promote", token, `{"topics":[]}`)
	r.expect(400, http.MethodPost, "/v1/mirrors/m/failover", token, `{"topics":[]}`)
	r.expect(204, http.MethodPatch, "/v1/mirrors/m", token, `{"include":[".*"],"exclude":[]}`)
}

func TestMirrorSendsAPasswordWithoutTLSOnlyIfAllowed(t *testing.T) {
	r := newFixture(t)
	finalizeAllFeatures(r)
	token := r.token(acme, permNodeManage, permOperator)
	r.expect(201, http.MethodPost, "/v1/mirrors", token, `{"name":"m","mechanism":"SCRAM-SHA-256","password":"p"}`)
	r.expect(204, http.MethodPatch, "/v1/mirrors/m", token, `{"mechanism":"PLAIN","password":"p","tls":true}`)
	for _, fields := range []string{
		`"mechanism":"PLAIN","password":"p","tls":false`,
		`"mechanism":"AWS_MSK_IAM","password":"","tls":false`,
		`"mechanism":"OAUTHBEARER","password":"p","tls":true,"token_url":"http://a/token"`,
		`"mechanism":"OAUTHBEARER","password":"p","tls":false,"token_url":"https://a/token"`,
		`"registry_url":"HTTP://a","registry_user":"u","registry_password":"p"`,
	} {
		r.expect(400, http.MethodPost, "/v1/mirrors?dry_run=true", token, `{"name":"n",`+fields+`}`)
		r.expect(400, http.MethodPatch, "/v1/mirrors/m", token, `{`+fields+`}`)
		r.expect(204, http.MethodPatch, "/v1/mirrors/m", token, `{"allow_plaintext_password":true,`+fields+`}`)
	}
	r.expect(204, http.MethodPatch, "/v1/mirrors/m", token, `{"bytes_per_second":5}`)
	r.expect(400, http.MethodPatch, "/v1/mirrors/m", token, `{"addresses":["b:1"],"password":"p"}`)
}

func TestStoredClientSecretIsNotSentToAnotherTokenURL(t *testing.T) {
	r := newFixture(t)
	finalizeAllFeatures(r)
	token := r.token(acme, permNodeManage, permOperator)
	r.expect(201, http.MethodPost, "/v1/mirrors", token,
		`{"name":"m","tls":true,"mechanism":"OAUTHBEARER","password":"p","token_url":"https://a/token"}`)
	r.expect(400, http.MethodPatch, "/v1/mirrors/m", token, `{"token_url":"https://b/token"}`)
	r.expect(204, http.MethodPatch, "/v1/mirrors/m", token, `{"token_url":"https://b/token","password":"p"}`)
}

func TestNewMechanismDropsTheSettingsOfThePreviousOne(t *testing.T) {
	oauth := mirrorsource.Source{Mechanism: "OAUTHBEARER", User: "u", Password: "p", TokenURL: "a", Scope: "s", Extensions: []string{"a=b"}}
	for settings, want := range map[*apitypes.MirrorSettings]mirrorsource.Source{
		{Mechanism: new("PLAIN"), Password: new("q")}: {Mechanism: "PLAIN", User: "u", Password: "q"},
		{Mechanism: new("AWS_MSK_IAM")}:               {Mechanism: "AWS_MSK_IAM"},
		{Mechanism: new("OAUTHBEARER")}:               oauth,
	} {
		if got := settings.ApplyTo(oauth); !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, want %+v", got, want)
		}
	}
}
