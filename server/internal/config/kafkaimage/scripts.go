package kafkaimage

import (
	"errors"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/felixlog/felix/metadata"
)

// This file handles what the scripts in Kafka's images do, as opposed to Kafka's own configs.

// createTopicsKey stands for KAFKA_CREATE_TOPICS, which the wurstmeister/kafka image introduced.
const createTopicsKey = "create.topics"

// InitialTopic is a topic that the development container creates at each start, unless it exists.
type InitialTopic struct {
	Name          string // as Kafka clients see it
	Partitions    int32
	CleanupPolicy string // empty selects the default
}

// addTopics parses a list of NAME:PARTITIONS:REPLICAS[:CLEANUP_POLICY].
func (o *Defaults) addTopics(vars kafkaVariables, environ []string) error {
	v, separator := vars[createTopicsKey], ","
	for _, kv := range environ { // vars omits a separator that is white space
		if custom, ok := strings.CutPrefix(kv, "KAFKA_CREATE_TOPICS_SEPARATOR="); ok && custom != "" {
			separator = strings.NewReplacer(`$'\n'`, "\n", `\n`, "\n").Replace(custom)
		}
	}
	replicated := false
	for entry := range strings.SplitSeq(v.value, separator) {
		if entry = strings.TrimSpace(entry); entry == "" {
			continue
		}
		t, replicas, err := parseInitialTopic(entry)
		if err != nil {
			return fmt.Errorf("%s: %q: %w", v.name, entry, err)
		}
		o.Topics, replicated = append(o.Topics, t), replicated || replicas > 1
	}
	if replicated {
		o.FurtherBrokers = append(o.FurtherBrokers, v.name)
	}
	return nil
}

var (
	countsBrokers    = regexp.MustCompile(`replication\.factor$|\.replicas$|min\.isr$`)
	listsControllers = regexp.MustCompile(`^controller\.quorum\.(voters|bootstrap\.servers)$|^initial\.controllers$`)
)

// noteFurtherBrokers records the variables that make sense only in a cluster.
func (o *Defaults) noteFurtherBrokers(environ []string) {
	for _, kv := range environ {
		key, v := parseKafkaVariable(kv)
		n, _ := strconv.Atoi(v.value) // another value implies nothing
		if countsBrokers.MatchString(key) && n > 1 || listsControllers.MatchString(key) && strings.Contains(v.value, ",") {
			o.FurtherBrokers = append(o.FurtherBrokers, v.name)
		}
	}
}

func parseInitialTopic(entry string) (t InitialTopic, replicas uint64, _ error) {
	fields := strings.Split(entry, ":")
	if len(fields) != 3 && len(fields) != 4 {
		return t, 0, errors.New("expected NAME:PARTITIONS:REPLICAS, optionally followed by :CLEANUP_POLICY")
	}
	partitions, partitionsErr := strconv.ParseUint(fields[1], 10, 31)
	replicas, replicasErr := strconv.ParseUint(fields[2], 10, 15)
	if partitionsErr != nil || replicasErr != nil || partitions == 0 || replicas == 0 {
		return t, 0, errors.New("the numbers of partitions and replicas must be positive")
	}
	t = InitialTopic{Name: fields[0], Partitions: int32(partitions)}
	if len(fields) == 4 {
		t.CleanupPolicy = fields[3]
	}
	return t, replicas, metadata.ValidateTopicName(t.Name)
}

// isBitnami reports whether the variables were written for Bitnami's image.
func isBitnami(environ []string) bool {
	return slices.ContainsFunc(environ, func(kv string) bool {
		return strings.HasPrefix(kv, "KAFKA_CFG_") || strings.HasPrefix(kv, "ALLOW_PLAINTEXT_LISTENER=")
	})
}

// addDebezium adds the broker configs that Debezium's Kafka image derives from its variables, which have no prefix.
func (vars kafkaVariables) addDebezium(environ []string) {
	setDefault := func(key string, v variable) {
		if vars[key].value == "" && v.value != "" {
			vars[key] = v
		}
	}
	isDebezium := false
	for _, kv := range environ {
		switch _, v := parseKafkaVariable(kv); v.name {
		case "ADVERTISED_HOST_NAME":
			setDefault("advertised.host.name", v)
		case "ADVERTISED_PORT":
			setDefault("advertised.port", v)
		case "ZOOKEEPER_CONNECT":
			isDebezium = true
		case "NODE_ROLE":
			isDebezium = true
			setDefault("controller.listener.names", variable{v.name, "CONTROLLER"})
		}
	}
	if isDebezium && vars["listeners"].value == "" {
		setDefault("advertised.host.name", variable{"the container's address", ContainerIP()})
	}
}

// ContainerIP returns the first IPv4 address that other containers can reach, or "" if there is none.
func ContainerIP() string {
	addrs, _ := net.InterfaceAddrs() // without an address, the node advertises loopback
	for _, addr := range addrs {
		if n, ok := addr.(*net.IPNet); ok && n.IP.To4() != nil && n.IP.IsGlobalUnicast() {
			return n.IP.String()
		}
	}
	return ""
}

// commandVariables hold shell commands whose output the wurstmeister/kafka image puts into its configuration.
var commandVariables = []string{"HOSTNAME_COMMAND", "PORT_COMMAND", "BROKER_ID_COMMAND", "RACK_COMMAND"}

// substitution matches the syntax with which a shell or that image would put a command's output into a value.
var substitution = regexp.MustCompile("\\$[({]|`|_\\{")

// checkNoShellCommands returns an error if a variable that would take effect needs a shell.
func checkNoShellCommands(environ []string) error {
	var names []string
	for _, kv := range environ {
		key, v := parseKafkaVariable(kv)
		used := slices.Contains(kafkaListenerConfigs, key) || Equivalents[key] != "" || key == createTopicsKey
		isCommand := slices.Contains(commandVariables, v.name) && v.value != ""
		if isCommand || used && substitution.MatchString(v.value) {
			names = append(names, v.name)
		}
	}
	if names == nil {
		return nil
	}
	return fmt.Errorf("%s: Felix neither runs commands nor expands variables; use plain values, or set the "+
		"address after the start with felixctl node advertise", strings.Join(names, ", "))
}
