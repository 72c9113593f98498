package network

import (
	"context"
	"net"
	"time"

	"github.com/felixlog/felix/internal/stall"
)

// HTTPDialer returns a function for http.Transport.DialContext. The lookup of a host name counts neither against
// connectTimeout, nor against a stall.WithTimeout of the request.
func HTTPDialer(connectTimeout time.Duration) func(ctx context.Context, network, addr string) (net.Conn, error) {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		resume := stall.Pause(ctx)
		defer resume()
		return Dial(ctx, resumingDialer{DialerOr(ctx, &net.Dialer{}), resume}, network, addr, connectTimeout)
	}
}

// resumingDialer calls resume when the lookup is over, which is before the first attempt to connect.
type resumingDialer struct {
	next   Dialer
	resume func()
}

func (d resumingDialer) DialContext(ctx context.Context, network, addr string) (net.Conn, error) {
	d.resume()
	return d.next.DialContext(ctx, network, addr)
}
