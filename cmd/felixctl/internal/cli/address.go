package cli

import (
	"net"
	"slices"
	"time"

	"github.com/felixlog/felix/internal/contexts"
)

// Default listener ports.
const (
	KafkaPort  = "9092"
	NativePort = contexts.NativePort
)

// ParseSeeds is like contexts.ParseAddrs for the value of --brokers.
func ParseSeeds(list, defaultPort string) ([]string, error) {
	seeds, err := contexts.ParseAddrs(list, defaultPort)
	if err != nil {
		return nil, UsageErrorf("invalid --brokers %q: %w", list, err)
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
