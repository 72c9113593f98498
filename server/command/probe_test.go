package command

import "testing"

func TestProbeOfAPathFollowsTheMetricsListener(t *testing.T) {
	for listen, want := range map[string]string{
		"0.0.0.0:9000": "http://127.0.0.1:9000/ready", ":9000": "http://127.0.0.1:9000/ready",
		"[::]:9000": "http://127.0.0.1:9000/ready", "[::1]:9000": "http://[::1]:9000/ready", "": "",
	} {
		got, err := probeURL("/ready", []string{metricsListenEnv + "=" + listen})
		if got != want || (err != nil) != (want == "") {
			t.Errorf("%q: got %q, %v; want %q", listen, got, err, want)
		}
	}
}
