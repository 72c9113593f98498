package kubernetes

import (
	"context"
	"encoding/json"
	"net"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/net/dns/dnsmessage"

	"github.com/felixlog/felix/compat/harness"
)

// zone maps fully qualified names to addresses.
type zone map[string][]netip.Addr

// startDNS serves the names of headless Services and their pods, in place of CoreDNS, which would need an image.
func startDNS(ctx context.Context) error {
	conn, err := new(net.ListenConfig).ListenPacket(ctx, "udp", machineIP+":53")
	if err != nil {
		return err
	}
	var current atomic.Pointer[zone]
	current.Store(&zone{})
	var wg sync.WaitGroup // both loops end with the process
	wg.Go(func() {
		for harness.Sleep(ctx, 2*time.Second) == nil {
			if z, err := readZone(ctx); err == nil {
				current.Store(&z)
			}
		}
	})
	wg.Go(func() {
		for packet := make([]byte, 1500); ; {
			n, from, err := conn.ReadFrom(packet)
			if err != nil {
				return
			}
			if response, err := current.Load().respond(packet[:n]); err == nil {
				_, _ = conn.WriteTo(response, from) // the client retries
			}
		}
	})
	return nil
}

// readZone lists the ready endpoints, as the Kubernetes DNS specification requires.
func readZone(ctx context.Context) (zone, error) {
	out, err := command(ctx, "kubectl", "get", "--raw", "/apis/discovery.k8s.io/v1/endpointslices")
	if err != nil {
		return nil, err
	}
	var list struct {
		Items []struct {
			Metadata struct {
				Namespace string
				Labels    map[string]string
			}
			Endpoints []struct {
				Hostname   string
				Addresses  []netip.Addr
				Conditions struct{ Ready bool }
			}
		}
	}
	z, err := zone{}, json.Unmarshal([]byte(out), &list)
	for _, slice := range list.Items {
		service := slice.Metadata.Labels["kubernetes.io/service-name"] + "." + slice.Metadata.Namespace + ".svc.cluster.local."
		for _, e := range slice.Endpoints {
			if e.Conditions.Ready {
				z[service], z[e.Hostname+"."+service] = append(z[service], e.Addresses...), e.Addresses
			}
		}
	}
	return z, err
}

func (z zone) respond(query []byte) ([]byte, error) {
	var m dnsmessage.Message
	if err := m.Unpack(query); err != nil {
		return nil, err
	}
	m.Response, m.Authoritative, m.RecursionAvailable, m.Additionals = true, true, true, nil
	for _, q := range m.Questions {
		addrs, ok := z[strings.ToLower(q.Name.String())]
		if !ok {
			m.RCode = dnsmessage.RCodeNameError
		}
		if q.Type != dnsmessage.TypeA {
			continue
		}
		for _, addr := range addrs {
			m.Answers = append(m.Answers, dnsmessage.Resource{
				Header: dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class}, Body: &dnsmessage.AResource{A: addr.As4()},
			})
		}
	}
	return m.Pack()
}
