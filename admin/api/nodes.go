package api

import (
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

var lifecycles = []string{
	metadata.LifecycleLive, metadata.LifecycleDraining, metadata.LifecycleDown, metadata.LifecycleLeft,
}

// nodeOf returns the API representation of n.
func (c *call) nodeOf(n metadata.Node) apitypes.PlacedNode {
	b := apitypes.PlacedNode{
		Node: apitypes.Node{
			NodeID: string(n.ID), BrokerID: int32(n.Broker),
			Spec: apitypes.NodeSpec{
				Region: localRegion, Zone: n.Rack, ClientAddr: n.NativeAddr, AdvertiseAddr: n.PeerAddr,
				Labels: map[string]string{},
			},
			Status: apitypes.NodeStatus{
				Lifecycle: n.Lifecycle(), Incarnation: n.Incarnation,
				Features: featureNames(metadata.AllFeatures, n.MaxMetadataVersion),
			},
		},
		Placement: apitypes.Placement{Eligible: n.Eligible(), Routable: n.Live, Reasons: []string{}},
	}
	if n.KafkaHost != "" {
		b.Node.Spec.KafkaAddr = net.JoinHostPort(n.KafkaHost, strconv.Itoa(int(n.KafkaPort)))
	}
	switch {
	case !n.Live:
		b.Placement.Reasons = []string{"not live"}
	case n.Stopping:
		b.Placement.Reasons = []string{"shutting down"}
	case n.Unreachable:
		b.Placement.Reasons = []string{"unreachable"}
	}
	switch n.DiskLevel {
	case metadata.DiskLow:
		b.Placement.Reasons = append(b.Placement.Reasons, "low on disk space, so others are preferred")
	case metadata.DiskCritical:
		b.Placement.Reasons = append(b.Placement.Reasons, "disk nearly full, so replicas move away")
	case metadata.DiskNormal:
	}
	if n.Draining {
		b.Placement.Reasons = append(b.Placement.Reasons, "draining")
		b.Placement.Remaining = new(c.image.Copies(n.Broker))
	}
	return b
}

func listNodes(c *call) (response, error) {
	if err := c.authorizeCluster(auth.NodeView); err != nil {
		return response{}, err
	}
	p, err := c.parsePage("nodes", 1)
	if err != nil {
		return response{}, err
	}
	lifecycle, err := c.query("lifecycle")
	if err != nil {
		return response{}, err
	}
	if lifecycle != "" && !slices.Contains(lifecycles, lifecycle) {
		return response{}, badRequest("lifecycle must be one of %s", strings.Join(lifecycles, ", "))
	}
	region, err := c.query("region")
	if err != nil {
		return response{}, err
	}
	labels := c.request.URL.Query()["label"]
	for _, l := range labels {
		if k, _, ok := strings.Cut(l, "="); !ok || k == "" {
			return response{}, badRequest("label must be KEY=VALUE")
		}
	}
	nodes := slices.DeleteFunc(slices.Clone(c.image.Nodes()), func(n metadata.Node) bool { return n.Removed })
	slices.SortFunc(nodes, func(a, b metadata.Node) int { return strings.Compare(string(a.ID), string(b.ID)) })
	found := filter(itemsAfter(nodes, p, func(n metadata.Node) string { return string(n.ID) }),
		func(n metadata.Node) bool {
			b := c.nodeOf(n).Node
			return (lifecycle == "" || b.Status.Lifecycle == lifecycle) && (region == "" || b.Spec.Region == region) &&
				!slices.ContainsFunc(labels, func(l string) bool {
					k, v, _ := strings.Cut(l, "=")
					return b.Spec.Labels[k] != v
				})
		})
	return ok(paginate(p, found, func(n metadata.Node) []string { return []string{string(n.ID)} },
		func(n metadata.Node) any { return c.nodeOf(n) })), nil
}

func getNode(c *call) (response, error) {
	if err := c.authorizeCluster(auth.NodeView); err != nil {
		return response{}, err
	}
	n, exists := c.image.NodeByID(ids.NodeID(c.params["node"]))
	if !exists || n.Removed {
		return response{}, notFound("node %s does not exist", truncate(c.params["node"]))
	}
	return ok(c.nodeOf(n)), nil
}

func advertiseListeners(c *call) (response, error) {
	if err := c.authorizeCluster(auth.NodeManage); err != nil {
		return response{}, err
	}
	var req apitypes.AdvertisedListeners
	if err := c.readBody(&req); err != nil {
		return response{}, err
	}
	if req.Listeners == "" {
		return response{}, badRequest("listeners is required")
	}
	advertise := c.server.opts.AdvertiseKafka
	if advertise == nil {
		return response{}, newError(http.StatusConflict, codeNotOpen, "only the open development container accepts a "+
			"new address; set kafka.advertise_addr or kafka.advertised_listeners, and restart the node")
	}
	if err := advertise(c.ctx, req.Listeners); err != nil {
		return response{}, err
	}
	return noContent(), nil
}
