package metadata

import (
	"net"
	"strconv"
	"strings"
)

// DefaultListener is the name of the Kafka listener that the kafka.listen setting configures.
const DefaultListener = "DEFAULT"

// Listeners lists the addresses of named Kafka listeners in Kafka's syntax: "NAME://host:port,NAME://host:port". It
// is a string so that Node stays comparable.
type Listeners string

// With returns l with one more listener.
func (l Listeners) With(name, addr string) Listeners {
	if l != "" {
		l += ","
	}
	return l + Listeners(name+"://"+addr)
}

// Addr returns the address of the named listener, or "" and 0 if there is none or it is malformed.
func (l Listeners) Addr(name string) (host string, port int32) {
	for entry := range strings.SplitSeq(string(l), ",") {
		if have, addr, _ := strings.Cut(entry, "://"); have == name {
			host, text, _ := net.SplitHostPort(addr)
			if number, err := strconv.ParseUint(text, 10, 16); err == nil {
				return host, int32(number)
			}
		}
	}
	return "", 0
}

// OnListener returns n with the address of the named listener in KafkaHost and KafkaPort. KafkaHost is empty if n has
// no such listener.
func (n Node) OnListener(name string) Node {
	if n.KafkaListeners != "" || name != DefaultListener {
		n.KafkaHost, n.KafkaPort = n.KafkaListeners.Addr(name)
	}
	return n
}
