package devmode

import (
	"os"
	"regexp"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/felixlog/felix/server/internal/config"
)

func TestPrintBanner(t *testing.T) {
	tests := []struct {
		name  string
		addrs Addresses
		want  []string
		not   string
	}{
		{
			"usual",
			Addresses{Kafka: "127.0.0.1:9092", Metrics: "127.0.0.1:8080"},
			[]string{"metrics   http://127.0.0.1:8080/metrics", "kcat -b 127.0.0.1:9092", "tenant default"},
			"--brokers",
		},
		{
			"native_and_api",
			Addresses{Kafka: "127.0.0.1:9092", Native: "127.0.0.1:5000", API: "127.0.0.1:8443"},
			[]string{
				"native    127.0.0.1:5000   (QUIC; CA certificate data/dev/ca.pem, token data/dev/token)\n",
				"API       http://127.0.0.1:8443   (token data/dev/api-token)\n",
				"export FELIX_CLI_CONFIG=data/dev/felixctl.toml\n", "    ./felixctl topic create ",
			},
			"https://",
		},
		{"no_api", Addresses{Kafka: "127.0.0.1:9092", Native: "127.0.0.1:5000"}, []string{"kcat"}, "topic create"},
		{"no_kafka", Addresses{Native: "127.0.0.1:5000"}, []string{"native    127.0.0.1:5000"}, "kcat"},
		{"metrics_off", Addresses{Kafka: "127.0.0.1:9092"}, []string{"metrics   off\n"}, "http://"},
		{
			"metrics_on_every_address",
			Addresses{Kafka: "127.0.0.1:1", Metrics: "0.0.0.0:8080"},
			[]string{"http://127.0.0.1:8080/metrics", "--brokers 127.0.0.1:1"},
			"0.0.0.0",
		},
		{
			"metrics_on_every_address_of_ipv6",
			Addresses{Kafka: "127.0.0.1:1", Metrics: "[::]:8080"},
			[]string{"http://[::1]:8080/metrics"},
			"[::]",
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			var out strings.Builder
			PrintBanner(&out, "1.0", "./felixctl", tt.addrs, &config.Config{
				DataDir: "data",
				Kafka:   config.KafkaConfig{AnonymousTenant: "default"},
			}, false)
			for _, want := range tt.want {
				if !strings.Contains(out.String(), want) {
					t.Errorf("got %s, want %q in it", out.String(), want)
				}
			}
			if strings.Contains(out.String(), tt.not) {
				t.Errorf("got %s, want no %q in it", out.String(), tt.not)
			}
		})
	}
}

// The banner's example commands must not create a stream that the tour also creates.
func TestBannerDoesNotConflictWithTour(t *testing.T) {
	var out strings.Builder
	PrintBanner(&out, "1.0", "./felixctl",
		Addresses{Kafka: "127.0.0.1:9092", Native: "127.0.0.1:5000", API: "127.0.0.1:8443"},
		&config.Config{DataDir: "data"}, true)
	tour, err := os.ReadFile("../../../docs/guides/tour.md")
	if err != nil {
		t.Fatal(err)
	}
	made := regexp.MustCompile(`(?:topic create |"stream": ")([a-z]+)`).FindAllStringSubmatch(out.String(), -1)
	if len(made) == 0 {
		t.Errorf("got %s, want a command that creates a stream", out.String())
	}
	for _, m := range made {
		if strings.Contains(string(tour), " create "+m[1]) {
			t.Errorf("the banner and the tour both create %s", m[1])
		}
	}
}

func TestBannerShowsTheConsoleLinkUnlessTheConsoleIsDisabled(t *testing.T) {
	const link = "http://127.0.0.1:8443/console/signin/link?code=X\n"
	c := &config.Config{DataDir: t.TempDir(), APIListen: "127.0.0.1:8443"}
	if err := os.CopyFS(c.LocalDevDir(), fstest.MapFS{"console-link": {Data: []byte(link)}}); err != nil {
		t.Fatal(err)
	}
	for _, c.Console.Enabled = range []bool{true, false} {
		var out strings.Builder
		PrintBanner(&out, "1.0", "./felixctl", Addresses{}, c, true)
		if strings.Contains(out.String(), link) != c.Console.Enabled {
			t.Errorf("with console.enabled = %v, the banner is:\n%s", c.Console.Enabled, &out)
		}
	}
}

func TestBannerNamesTheFelixctlBesideTheServer(t *testing.T) {
	t.Chdir(t.TempDir())
	err := os.CopyFS(".", fstest.MapFS{"felixctl": {}, "bin/felixctl": {}, "my tools/felixctl": {}, "alone/felix": {}})
	if err != nil {
		t.Fatal(err)
	}
	for program, want := range map[string]string{
		"./felix":        "./felixctl",
		"./bin/felix":    "./bin/felixctl",
		"felix":          "felixctl",
		"alone/felix":    "felixctl",
		"my tools/felix": `"my tools/felixctl"`,
	} {
		if got := Felixctl(program); got != want {
			t.Errorf("for %s: got %s, want %s", program, got, want)
		}
	}
}
