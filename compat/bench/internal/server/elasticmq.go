package server

import (
	"context"
	"net"
	"net/http"
	"path/filepath"

	"github.com/felixlog/felix/compat/harness"
)

// elasticMQArgs returns the command line of an ElasticMQ server that keeps its messages in memory.
func (in *Installation) elasticMQArgs(s *Server) []string {
	s.HTTP = s.Addr
	host, port, _ := net.SplitHostPort(s.Addr)
	return []string{
		"java", "-Xms1g", "-Xmx1g", "-XX:+UseParallelGC",
		"-cp", filepath.Join(in.CompatDir, ".cache", "elasticmq", "*"),
		"-Drest-sqs.bind-hostname=" + host, "-Drest-sqs.bind-port=" + port, "-Dnode-address.host=" + host,
		"-Dnode-address.port=" + port, "-Drest-stats.enabled=false", "org.elasticmq.server.Main",
	}
}

func (s *Server) probeElasticMQ(ctx context.Context) error {
	header := http.Header{"Content-Type": {"application/x-amz-json-1.0"}, "X-Amz-Target": {"AmazonSQS.ListQueues"}}
	_, _, err := harness.HTTPAPI{s.HTTP}.Do(ctx, "POST /", header, []byte("{}"))
	return err
}
