package server

import (
	"bufio"
	"encoding/base64"
	"io"
	"net"
	"net/http"
	"testing"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/auth/access"
	"github.com/felixlog/felix/metadata"
)

// BenchmarkHTTPCredentials reports the process's CPU time for a read of an empty partition, with Basic credentials and
// with a Bearer token. The two alternate, and the time includes the minimal client.
func BenchmarkHTTPCredentials(b *testing.B) {
	const action, object, requests = "stream.subscribe", "stream:acme/default/t", 500
	s, secret := startSecuredNode(b, "FELIX_HTTP_LISTEN=127.0.0.1:0"), access.NewSecret()
	token := mintToken(b, createTenant(b, s.Node, "acme", 1), auth.Claims{Tenant: "acme"}, action+":"+object)
	s.apply(metadata.CreateTopics{Topics: []metadata.NewTopic{{
		ID: [16]byte{7, 7}, Tenant: "acme", Namespace: "default", Name: "t", Partitions: 1, ReplicationFactor: 1, Durable: true,
	}}})
	s.apply(metadata.CreateUser{
		User:     metadata.User{Tenant: "acme", Name: "app", Credentials: s.credentials("acme", "app", secret)},
		Policies: []metadata.Policy{{Action: action, Object: object}},
	})
	conn, err := new(net.Dialer).DialContext(b.Context(), "tcp", s.Addrs().HTTP)
	s.check(err)
	defer func() { _ = conn.Close() }()
	responses := bufio.NewReader(conn)
	measure := func(credential string) float64 {
		request := []byte("GET /topics/t/partitions/0/records HTTP/1.1\r\nHost: localhost\r\n" +
			"Authorization: " + credential + "\r\n\r\n")
		start := s.cpuTime()
		for range requests {
			_, _ = conn.Write(request) // the read reports a failure
			resp, err := http.ReadResponse(responses, nil)
			s.check(err)
			if body, _ := io.ReadAll(resp.Body); resp.Body.Close() != nil || resp.StatusCode != http.StatusOK {
				b.Fatalf("got %s %s", resp.Status, body)
			}
		}
		return float64(s.cpuTime()-start) / requests
	}
	credentials := [2]string{"Basic " + base64.StdEncoding.EncodeToString([]byte("acme/app:"+secret)), "Bearer " + token}
	for _, c := range credentials {
		measure(c) // fills the caches
	}
	var total [2]float64
	for round := 0; b.Loop(); round++ {
		for _, i := range []int{round % 2, 1 - round%2} {
			total[i] += measure(credentials[i])
		}
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(total[0]/float64(b.N), "basic-cpu-ns")
	b.ReportMetric(total[1]/float64(b.N), "bearer-cpu-ns")
	b.ReportMetric(total[1]/total[0], "bearer/basic")
}
