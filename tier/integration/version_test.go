package integration

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/testcluster"
)

const needsNewer = "version 2 needs a newer release"

// setLaterVersion gives an object version 2, and changes the length of its versioned part by extra bytes.
func (c *tieredCluster) setLaterVersion(name string, extra int) []byte {
	data := c.Store.Objects()[name]
	start := bytes.LastIndex(data, []byte("FLX"))
	part := make([]byte, len(data)-start-8+extra)
	copy(part, data[start:start+6])
	part[7] = 2
	part = binary.BigEndian.AppendUint32(part, uint32(len(part)+8))
	part = binary.BigEndian.AppendUint32(part, crc32.Checksum(part, crc32.MakeTable(crc32.Castagnoli)))
	data = slices.Concat(data[:start], part)
	c.Store.Set(name, data)
	return data
}

func (c *tieredCluster) claimName() string {
	names := c.objects("")
	return names[slices.IndexFunc(names, func(name string) bool { return strings.Contains(name, "/store/") })]
}

// expectRejection checks that a request of the control API fails with the given text.
func (c *tieredCluster) expectRejection(want, method, path string, body any) {
	c.T.Helper()
	payload, err := json.Marshal(body)
	testutil.Must(c.T, err)
	node := c.Cluster.Nodes[0]
	transport := &http.Transport{DialContext: memnet.Of(c.T).DialContext, DisableKeepAlives: true}
	text := []byte(`"done":false`)
	for bytes.Contains(text, []byte(`"done":false`)) {
		url := "http://" + node.Addrs().API + path
		req, err := http.NewRequestWithContext(c.T.Context(), method, url, bytes.NewReader(payload))
		testutil.Must(c.T, err)
		req.Header = http.Header{"Authorization": {"Bearer " + node.APIToken()}, "Content-Type": {"application/json"}}
		resp, err := transport.RoundTrip(req)
		testutil.Must(c.T, err)
		text, _ = io.ReadAll(resp.Body)
		testutil.Must(c.T, resp.Body.Close())
	}
	if !bytes.Contains(text, []byte(want)) {
		c.T.Errorf("%s %s returned %s", method, path, text)
	}
}

const tierPath = "/v1/tenants/default/namespaces/default/streams/t/tier/"

var firstObjectLost = map[string]any{"lost": map[string]int{"start_offset": 0, "end_offset": 10}}

func TestObjectOfALaterReleaseIsReportedAndKept(t *testing.T) {
	testutil.SlowWithRace(t)
	for name, tt := range map[string]struct {
		suffix              string
		extra               int
		local, loseManifest bool
	}{
		"records":                  {suffix: ".records"},
		"shorter records":          {suffix: ".records", extra: -20},
		"longer records on disk":   {suffix: ".records", extra: 20, local: true},
		"records without manifest": {suffix: ".records", loseManifest: true},
		"longer head":              {suffix: ".manifest", extra: 20},
	} {
		memnet.Run(t, name, func(t *testing.T) {
			c := startTiered(t, 1)
			c.Create("t", 1)
			if tt.local {
				c.Alter("t", "local.retention.bytes=-2")
			}
			c.Produce("t", 0, 11)
			c.AwaitOffset("t", testcluster.AtNextUpload, 10)
			if !tt.local {
				c.AwaitOffset("t", testcluster.AtLocalStart, 10)
			}
			c.Cluster.Nodes[0].Stop()
			c.setLaterVersion(c.objects(tt.suffix)[0], tt.extra)
			if tt.loseManifest {
				c.Store.Set(c.objects(".manifest")[0], nil)
			}
			before := c.Store.Objects()
			c.Cluster.Nodes[0].Restart()

			if !tt.local && !tt.loseManifest {
				_, err := c.native().Read(t.Context(), client.Stream{Name: "t"}, 0, client.ReadOptions{})
				if !strings.Contains(fmt.Sprint(err), needsNewer) {
					t.Errorf("a read returned %v", err)
				}
			}
			c.awaitTierProblem(needsNewer, "upgrade")
			c.expectRejection(needsNewer, http.MethodGet, tierPath+"check?read_all=true", nil)
			if !tt.local {
				c.expectRejection(needsNewer, http.MethodPost, tierPath+"accept-loss", firstObjectLost)
			}
			c.Alter("t", "retention.bytes=1")
			time.Sleep(30 * time.Second) // virtual
			c.AwaitOffset("t", testcluster.AtStart, 0)
			after := c.Store.Objects()
			for _, objects := range []map[string][]byte{before, after} {
				maps.DeleteFunc(objects, func(name string, _ []byte) bool { return strings.Contains(name, "/store/") })
			}
			if !maps.EqualFunc(before, after, bytes.Equal) {
				t.Errorf("the objects have changed to %q", c.objects(""))
			}
			c.Create("other", 1)
			c.Produce("other", 0, 11)
			c.AwaitOffset("other", testcluster.AtLocalStart, 10)
		})
	}
}

func TestSweepKeepsOnlyIntactObjectsOfALaterRelease(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		c := startTiered(t, 1)
		c.fill()
		c.Cluster.Nodes[0].Stop()
		intact := map[string]bool{}
		for from, to := range map[string]string{".records": ".records", ".manifest": ".page"} {
			source := c.objects(from)[0]
			prefix, data := source[:strings.LastIndex(source, "-")], bytes.Clone(c.Store.Objects()[source])
			later, flipped := prefix+"-0000000000000001"+to, prefix+"-0000000000000002"+to // from 1970
			c.Store.Set(later, data)
			c.setLaterVersion(later, 5)
			data[bytes.LastIndex(data, []byte("FLX"))+7] ^= 2
			c.Store.Set(flipped, data)
			intact[later], intact[flipped] = true, false
		}
		c.Cluster.Nodes[0].Restart()
		time.Sleep(30 * time.Second) // virtual
		for name, want := range intact {
			if _, kept := c.Store.Objects()[name]; kept != want {
				t.Errorf("%s was kept: %v", name, kept)
			}
		}
	})
}

func TestClaimOfALaterReleaseCannotBeTakenOver(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		c := startTiered(t, 1)
		c.fill()
		id := c.ownership().Claim
		c.Cluster.Nodes[0].Stop()
		claim := c.setLaterVersion(c.claimName(), -10)
		c.Cluster.Nodes[0].Restart()
		c.awaitTierProblem(needsNewer, "upgrade")
		c.expectRejection(needsNewer, http.MethodPost, "/v1/tier/takeover", map[string]string{"claim": id})
		c.expectRejection(needsNewer, http.MethodPost, tierPath+"accept-loss", firstObjectLost)
		c.Expect("t", 0, 40)
		c.Cluster.Nodes[0].Stop()
		if !bytes.Equal(c.Store.Objects()[c.claimName()], claim) {
			t.Error("the claim has changed")
		}
	})
}
