package server_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/metadata"
)

func TestNativeSchedulesAndTheirPageAskForMetadataVersion3(t *testing.T) {
	// The console needs real sockets, and therefore real time, which openRelease would wait for.
	f := newReleaseFixture(t, "0.3.0")
	f.unpack(filepath.Join(releasesDir, "0.3.0", "standalone.tar.gz"))
	f.startNodes(1)
	f.wantEnabledVersion(metadata.MetadataV2)
	node, finalize := f.Nodes[0], metadata.MetadataV3.FinalizeCommand()
	stream, schedule := node.CreateStream("billing", 1), client.Schedule{Name: "sweep", Every: time.Hour}
	_, err := f.native.SetSchedule(t.Context(), stream, schedule)
	if !errors.Is(err, client.ErrInvalidRequest) || !strings.Contains(fmt.Sprint(err), finalize) {
		t.Errorf("got %v", err)
	}

	jar, _ := cookiejar.New(nil)
	browser := &http.Client{Jar: jar, Transport: node.AdminConfig().HTTPClient.Transport}
	expect := func(text string) func(*http.Response, error) {
		return func(resp *http.Response, err error) {
			t.Helper()
			f.must(nil, err)
			defer resp.Body.Close()
			if body, _ := io.ReadAll(resp.Body); resp.StatusCode != http.StatusOK || !strings.Contains(string(body), text) {
				t.Fatalf("got status %d, want %q in:\n%s", resp.StatusCode, text, body)
			}
		}
	}
	secret := node.CallAPI(http.MethodPost, "/v1/tenants/default/users",
		map[string]any{"name": "reader", "permissions": []string{"stream.subscribe:stream:default/default/billing"}})
	var user struct{ Secret string }
	f.must(nil, json.Unmarshal(secret, &user))
	console := "http://" + node.Addrs().API + "/console"
	expect("Sign out")(browser.PostForm(console+"/signin", url.Values{"user": {"reader"}, "password": {user.Secret}}))
	expect(finalize)(browser.Get(console + "/streams/default/billing/schedules"))

	node.CallAPI(http.MethodPost, "/v1/fleet/features/"+metadata.MetadataV3.FeatureName()+"/finalize", nil)
	f.must(f.native.SetSchedule(t.Context(), stream, schedule))
	expect("sweep")(browser.Get(console + "/streams/default/billing/schedules"))
}
