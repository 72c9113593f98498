package server

import (
	"cmp"
	"fmt"
	"math"

	"go.uber.org/zap"
	"golang.org/x/sys/unix"

	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/server/internal/config"
)

const (
	// minDescriptors is the lowest RLIMIT_NOFILE that a node accepts.
	minDescriptors = 128
	// httpListeners counts the API, bootstrap, metrics and schema registry listeners.
	httpListeners = 4
	// maxHTTPConnections is the connection limit of each HTTP listener if there are enough descriptors.
	maxHTTPConnections = 1024
	// maxHTTPAPIConnections is that of the HTTP API, on which each waiting worker keeps a connection.
	maxHTTPAPIConnections = 10_000
)

// descriptorLimits divides RLIMIT_NOFILE so that connections cannot use the descriptors that storage needs. QUIC
// connections share one UDP socket.
type descriptorLimits struct {
	segmentFiles     int
	httpConnections  int // per listener
	kafkaConnections int
	nativeSockets    int // native clients over TCP
	diskWorkers      int // per pool
	// httpAPIConnections is 0 unless the HTTP API for applications is enabled.
	httpAPIConnections int
}

// divideDescriptors splits total file descriptors among segment files, HTTP connections and clients.
// segmentFiles and kafkaConnections are the configured limits, or zero if unset. They are lowered if they do not fit.
// If nativeTCP is set, native clients get the descriptors that Kafka clients leave, and at least an eighth.
func divideDescriptors(total, segmentFiles, kafkaConnections int, nativeTCP, httpAPI bool) descriptorLimits {
	d := descriptorLimits{
		segmentFiles:    min(cmp.Or(segmentFiles, min(total/4, log.DefaultMaxFiles)), total/2),
		httpConnections: min(total/32, maxHTTPConnections),
	}
	spare := max(total/8, 32) // listeners, metadata, directories, indexes and busy segments beyond the cache limit
	// Five pools can be busy at once, and each worker can hold a segment and two other files.
	d.diskWorkers = min(spare/16, d.segmentFiles/8)
	rest := total - spare - d.segmentFiles - httpListeners*d.httpConnections
	if httpAPI {
		d.httpAPIConnections = min(rest/8, maxHTTPAPIConnections)
		rest -= d.httpAPIConnections
	}
	d.kafkaConnections = min(cmp.Or(kafkaConnections, rest), rest)
	if nativeTCP {
		d.nativeSockets = max(rest-d.kafkaConnections, rest/8)
		d.kafkaConnections = rest - d.nativeSockets
	}
	return d
}

// limitDescriptors divides the open file limit, and warns if that lowers a setting.
func limitDescriptors(c *config.Config, logger *zap.Logger) (d descriptorLimits, _ error) {
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &limit); err != nil {
		return d, fmt.Errorf("read the open file limit: %w", err)
	}
	total := int(min(limit.Cur, math.MaxInt32))
	if total < minDescriptors {
		return d, fmt.Errorf("the open file limit is %d: raise it to at least %d with ulimit -n", total, minDescriptors)
	}
	files, connections := c.Storage.MaxOpenFiles, c.Kafka.MaxConnections
	d = divideDescriptors(total, files, connections, c.NativeListen != "" && c.Native.TCP, c.HTTPListen != "")
	if d.segmentFiles < files || d.kafkaConnections < connections {
		logger.Warn("settings lowered to fit the open file limit; raise it with ulimit -n", zap.Int("limit", total),
			zap.Int("max_open_files", d.segmentFiles), zap.Int("kafka_max_connections", d.kafkaConnections))
	}
	return d, nil
}
