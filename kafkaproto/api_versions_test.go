package kafkaproto

import (
	"encoding/binary"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/errcode"
)

func TestAPIVersions(t *testing.T) {
	h := newHarness(t, nil)
	c := h.dial()
	for version := int16(0); version <= 5; version++ {
		req := kmsg.NewPtrApiVersionsRequest()
		req.SetVersion(version)
		req.ClientSoftwareName, req.ClientSoftwareVersion = "test-client", "1.0"
		resp := c.roundTrip(req).(*kmsg.ApiVersionsResponse)
		if resp.ErrorCode != 0 || len(resp.ApiKeys) != len(h.srv.apis.sorted) {
			t.Fatalf("v%d: error %d, %d keys, want 0 and %d",
				version, resp.ErrorCode, len(resp.ApiKeys), len(h.srv.apis.sorted))
		}
		if k := resp.ApiKeys[0]; k.ApiKey != 0 || k.MinVersion != 0 || k.MaxVersion != 13 {
			t.Errorf("v%d: Produce %d to %d, want 0 to 13", version, k.MinVersion, k.MaxVersion)
		}
	}
}

func TestAPIVersionsRespondsToUnsupportedVersion(t *testing.T) {
	h := newHarness(t, nil)
	c := h.dial()
	c.write([]byte{0, 0, 0, 16, 0, 18, 0, 99, 0, 0, 0, 77, 1, 2, 3, 4, 5, 6, 7, 8})
	b := c.readFrame()
	if binary.BigEndian.Uint32(b) != 77 {
		t.Fatalf("correlation id in %x", b)
	}
	resp := kmsg.NewPtrApiVersionsResponse()
	resp.SetVersion(0)
	if err := resp.ReadFrom(b[4:]); err != nil {
		t.Fatal(err)
	}
	if len(b) != 4+2+4+6 || resp.ErrorCode != 35 || len(resp.ApiKeys) != 1 || resp.ApiKeys[0].ApiKey != 18 ||
		resp.ApiKeys[0].MaxVersion != 5 {
		t.Fatalf("response %x, want a version 0 response with error 35 and only key 18", b)
	}
	req := kmsg.NewPtrApiVersionsRequest()
	req.SetVersion(4)
	req.ClientSoftwareName, req.ClientSoftwareVersion = "x", "y"
	if resp := c.roundTrip(req).(*kmsg.ApiVersionsResponse); resp.ErrorCode != 0 {
		t.Errorf("following v4: error %d", resp.ErrorCode)
	}
}

func TestAPIVersionsRejectsInvalidSoftwareName(t *testing.T) {
	h := newHarness(t, nil)
	c := h.dial()
	for _, name := range []string{"", "-a", "a-", "a b", "a/b"} {
		req := kmsg.NewPtrApiVersionsRequest()
		req.SetVersion(3)
		req.ClientSoftwareName, req.ClientSoftwareVersion = name, "1"
		if resp := c.roundTrip(req).(*kmsg.ApiVersionsResponse); resp.ErrorCode != 42 {
			t.Errorf("name %q: error %d, want 42", name, resp.ErrorCode)
		}
	}
}

func TestAPIVersionsChecksTheExpectedClusterAndNode(t *testing.T) {
	c := newHarness(t, nil).dial()
	for _, tc := range []struct {
		name    string
		cluster *string
		node    int32
		want    errcode.Kind
	}{
		{"only a cluster", new("test-cluster"), -1, errcode.InvalidRequest},
		{"only a node", nil, 1, errcode.InvalidRequest},
		{"another cluster", new("other"), 1, errcode.RebootstrapRequired},
		{"another node", new("test-cluster"), 2, errcode.RebootstrapRequired},
		{"this node", new("test-cluster"), 1, errcode.OK},
	} {
		resp := c.roundTrip(&kmsg.ApiVersionsRequest{
			Version: 5, ClientSoftwareName: "x", ClientSoftwareVersion: "1", ClusterID: tc.cluster, NodeID: tc.node,
		})
		wantCode(t, tc.name, resp.(*kmsg.ApiVersionsResponse).ErrorCode, tc.want)
	}
}
