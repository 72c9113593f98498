package deploy

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/compat/harness/netns"
)

const chart = deployDir + "helm/felix"

type statefulSet struct {
	Replicas    int
	ServiceName string
	Template    struct{ Spec podSpec }
}

type podSpec struct {
	SecurityContext struct{ RunAsUser, RunAsGroup, FSGroup int }
	Containers      []struct {
		Env []struct {
			Name, Value string
			ValueFrom   struct{ FieldRef struct{ FieldPath string } }
		}
		VolumeMounts []struct {
			Name, MountPath, SubPathExpr string
			ReadOnly                     bool
		}
		ReadinessProbe, LivenessProbe struct{ HTTPGet httpGet }
	}
	Volumes []struct {
		Name      string
		Projected struct {
			DefaultMode int
			Sources     []struct{ Secret secretSource }
		}
	}
}

type secretSource struct {
	Name  string
	Items []struct{ Key, Path string }
}

type httpGet struct {
	Path string
	Port int
}

func (g httpGet) url(ip string) string { return fmt.Sprintf("http://%s:%d%s", ip, g.Port, g.Path) }

func renderChart(t *testing.T) (set statefulSet) {
	var doc struct{ Spec any }
	rendered := run(t, "helm", "template", "felix", chart, "--set=image=felix,env.FELIX_LOG_FORMAT=json",
		"--kube-version=1.30.0", "--show-only=templates/statefulset.yaml")
	check(t, yaml.Unmarshal([]byte(rendered), &doc))
	text, err := json.Marshal(doc.Spec) // JSON field names match without regard to case
	check(t, cmp.Or(err, json.Unmarshal(text, &set)))
	return set
}

// container prepares a pod's volumes and variables as the kubelet does.
func (p podSpec) container(e *engine, name, ip string) container {
	c, fields := e.newContainer(), map[string]string{"metadata.name": name, "status.podIP": ip}
	c.ip, c.user = ip, fmt.Sprintf("%d:%d", p.SecurityContext.RunAsUser, p.SecurityContext.RunAsGroup)
	for _, v := range p.Containers[0].Env {
		for earlier, value := range c.env {
			v.Value = strings.ReplaceAll(v.Value, "$("+earlier+")", value)
		}
		c.env[v.Name] = cmp.Or(v.Value, fields[v.ValueFrom.FieldRef.FieldPath])
	}
	for _, m := range p.Containers[0].VolumeMounts {
		mounted := mount{Source: name + m.Name, Target: m.MountPath, ReadOnly: m.ReadOnly}
		if m.SubPathExpr != "" {
			mounted.Volume.Subpath = strings.ReplaceAll(m.SubPathExpr, "$(POD_NAME)", c.env["POD_NAME"])
			check(e.t, os.WriteFile(e.root()+m.MountPath, nil, 0o644))
		}
		c.mounts = append(c.mounts, mounted)
		dir := e.volume(name + m.Name)
		if !e.oneUser {
			check(e.t, cmp.Or(os.Chown(dir, 0, p.SecurityContext.FSGroup), os.Chmod(dir, 0o775)))
		}
	}
	for _, v := range p.Volumes {
		dir := e.volume(name + v.Name)
		for _, source := range v.Projected.Sources {
			for _, item := range source.Secret.Items {
				run(e.t, "install", fmt.Sprintf("-Dm%o", v.Projected.DefaultMode),
					filepath.Join(e.volume("workstation"), source.Secret.Name, item.Key), filepath.Join(dir, item.Path))
			}
		}
		e.chown(fmt.Sprint("0:", p.SecurityContext.FSGroup), dir)
	}
	return c
}

func TestHelmChart(t *testing.T) {
	run(t, "helm", "lint", "--strict", chart, "--set=image=felix,podMonitor.enabled=true,podMonitor.labels.a=b",
		"--set=storage.className=fast,onePodPerMachine=false")
	e, set := newEngine(t), renderChart(t)
	hosts := regexp.MustCompile(`(?m)^felix init (.*)`).FindStringSubmatch(read(t, deployDir+"README.md"))[1]
	ctl, spec := e.provision(strings.Fields(hosts)...), set.Template.Spec
	ip := func(i int) string { return fmt.Sprint(netns.Subnet, 20+i) }
	start := func(i int, ip string) *harness.Process {
		name := fmt.Sprint("felix-", i)
		e.addHost(name+"."+set.ServiceName+".default.svc", ip)
		c := spec.container(e, name, ip)
		e.expectOnlyOwnSecrets(c, "workstation", name)
		p := e.start(c)
		e.probe(p, spec.Containers[0].LivenessProbe.HTTPGet.url(ip)) // must pass while other pods are missing
		return p
	}
	var pods []*harness.Process
	for i := range set.Replicas {
		pods = append(pods, start(i, ip(i)))
	}
	ready := spec.Containers[0].ReadinessProbe.HTTPGet
	for i, p := range pods {
		e.probe(p, ready.url(ip(i)))
	}
	e.exercise(ctl, func() {
		e.stop(pods[1])
		e.probe(start(1, ip(set.Replicas)), ready.url(ip(set.Replicas)))
	})
	forward(t, "127.0.0.1:8443", ip(0)+":8443")
	await(t, "  healthy", e.argv(ctl, "--controlplane-url", "https://localhost:8443", "cluster", "status")...)
}

func TestHelmNetworkPolicy(t *testing.T) {
	const (
		nodes     = "[map[podSelector:map[matchLabels:map[app.kubernetes.io/instance:felix app.kubernetes.io/name:felix]]]]"
		anyPod    = "[map[namespaceSelector:map[]]]"
		neighbors = "[map[podSelector:map[]]]"
	)
	for values, want := range map[string]map[int]string{
		`{}`: {5001: nodes, 5000: nodes + nodes + anyPod + anyPod, 9092: anyPod, 8443: anyPod, 8080: neighbors},

		`{"clients":[],"metrics":[]}`: {5001: nodes, 5000: nodes + nodes},
	} {
		var policy struct {
			Spec struct {
				Ingress []struct {
					From  any
					Ports []struct{ Port int }
				}
			}
		}
		rendered := run(t, "helm", "template", "felix", chart, "--set=image=felix", "--set-json=networkPolicy="+values,
			"--show-only=templates/networkpolicy.yaml")
		check(t, yaml.Unmarshal([]byte(rendered), &policy))
		sources := map[int]string{}
		for _, rule := range policy.Spec.Ingress {
			for _, p := range rule.Ports {
				sources[p.Port] += fmt.Sprint(rule.From)
			}
		}
		if !maps.Equal(sources, want) {
			t.Errorf("with %s: got %v, want %v", values, sources, want)
		}
	}
}
