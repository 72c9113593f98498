package deploy

import (
	"io"
	"maps"
	"net"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/compat/harness/netns"
)

type service struct {
	Entrypoint, Command []string
	Environment         map[string]string
	Volumes             []mount
	Healthcheck         struct{ Test []string }
	Ports               []struct{ Published, Target string }
	Networks            map[string]struct {
		Address string `yaml:"ipv4_address"`
	}
}

func (s service) container(e *engine) container {
	c := e.newContainer(s.Volumes...)
	c.ip = s.Networks["default"].Address
	maps.Copy(c.env, s.Environment)
	if s.Entrypoint != nil {
		c.entrypoint, c.command = s.Entrypoint, nil
	}
	if s.Command != nil {
		c.command = s.Command
	}
	return c
}

func TestComposeSingleNode(t *testing.T) { testCompose(t, "single.yml") }

func TestComposeCluster(t *testing.T) { testCompose(t, "cluster.yml") }

func testCompose(t *testing.T, file string) {
	t.Setenv("SUBNET", strings.TrimSuffix(netns.Subnet, "."))
	var project struct{ Services map[string]service }
	rendered := run(t, "docker-compose", "-f", deployDir+"compose/"+file, "--profile=tools", "config")
	check(t, yaml.Unmarshal([]byte(rendered), &project))
	e, nodes := newEngine(t), map[string]*harness.Process{}
	initialize := e.argv(project.Services["init"].container(e))
	run(t, initialize...)
	for name, s := range project.Services {
		if c := s.container(e); c.ip != "" {
			e.expectOnlyOwnSecrets(c, "config", name)
			e.addHost(name, c.ip)
			nodes[name] = e.start(c)
			for _, port := range s.Ports {
				forward(t, "127.0.0.1:"+port.Published, c.ip+":"+port.Target)
			}
		}
	}
	e.probe(nodes["felix-1"], "http://127.0.0.1:8080/ready")
	e.exercise(project.Services["felixctl"].container(e), func() {
		e.stop(nodes["felix-1"])
		run(t, initialize...)
		e.start(project.Services["felix-1"].container(e))
	})
	for name := range nodes {
		s := project.Services[name]
		s.Entrypoint, s.Command = s.Healthcheck.Test[1:], nil
		await(t, "", e.argv(s.container(e))...)
	}
	config := e.volume("config")
	kcat := strings.Fields("timeout 20 kcat -b 127.0.0.1:9092 -X security.protocol=SASL_SSL -X sasl.mechanism=PLAIN " +
		"-X broker.address.family=v4 -X ssl.ca.location=" + config + "/ca.pem " +
		"-X sasl.username=admin -X sasl.password=" + read(t, config+"/admin.secret"))
	await(t, "at 127.0.0.1:9092", append(kcat, "-L")...)
	await(t, "from-native", append(kcat, "-C", "-e", "-t", "orders")...)
	await(t, `"offset"`, "curl", "-sS", "-4", "--cacert", config+"/ca.pem", "-u", "admin:"+strings.TrimSpace(read(t, config+"/admin.secret")),
		"https://127.0.0.1:8282/topics/orders/records", "-d", "from-http")
}

// forward stands in for a published TCP port.
func forward(t *testing.T, from, to string) {
	ln, err := net.Listen("tcp", from)
	check(t, err)
	t.Cleanup(func() { _ = ln.Close() })
	pipe := func(dst, src net.Conn) {
		_, _ = io.Copy(dst, src)
		_ = dst.Close()
	}
	go func() {
		for in, err := ln.Accept(); err == nil; in, err = ln.Accept() {
			out, err := net.Dial("tcp", to)
			if err != nil {
				_ = in.Close()
				continue
			}
			go pipe(in, out)
			go pipe(out, in)
		}
	}()
}
