package cli

import (
	"net"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Default listener ports.
const (
	KafkaPort  = "9092"
	NativePort = "5000"
)

// ParseSeeds parses a comma-separated list of host or host:port addresses and adds defaultPort where the port is
// missing. An IPv6 address with a port must be in brackets.
func ParseSeeds(list, defaultPort string) ([]string, error) {
	var seeds []string
	for seed := range strings.SplitSeq(list, ",") {
		seed = strings.TrimSpace(seed)
		host, port, err := net.SplitHostPort(seed)
		if err != nil {
			host, port = strings.TrimSuffix(strings.TrimPrefix(seed, "["), "]"), defaultPort
			if strings.Contains(host, ":") && net.ParseIP(host) == nil {
				host = ""
			}
		}
		if n, err := strconv.ParseUint(port, 10, 16); host == "" || err != nil || n == 0 {
			return nil, UsageErrorf("invalid --brokers %q: expected host:port[,host:port...]", list)
		}
		seeds = append(seeds, net.JoinHostPort(host, port))
	}
	return seeds, nil
}

func isLoopback(host string) bool {
	ip := net.ParseIP(host)
	return host == "localhost" || ip != nil && ip.IsLoopback()
}

// WrongListenerHint returns a hint if --brokers seems to point at the Kafka listener for a native command or vice
// versa, and "" otherwise. own names the listener that the command needs. other names the opposite listener, and
// ownPort and otherPort are their default ports.
func (a *App) WrongListenerHint(own, ownPort, other, otherPort string) string {
	asked, err1 := ParseSeeds(a.Brokers, ownPort)
	others, err2 := ParseSeeds(a.otherBrokers, otherPort)
	if err1 != nil || err2 != nil {
		return ""
	}
	for _, seed := range asked {
		host, port, err := net.SplitHostPort(seed)
		if err != nil || !slices.Contains(others, seed) && (port != otherPort || !isLoopback(host)) {
			continue
		}
		text := "that is the " + other + " listener, but this command needs the " + own + " listener"
		if a.defaultBrokers != a.Brokers {
			text += ", at " + a.defaultBrokers
		}
		return text
	}
	return ""
}

// AttemptTimeout returns the time to spend connecting to one of n addresses, so that --timeout covers at least three.
func (a *App) AttemptTimeout(n int) time.Duration { return a.Timeout / time.Duration(min(n, 3)) }
