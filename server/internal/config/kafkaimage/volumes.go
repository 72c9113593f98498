package kafkaimage

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// A Compose file that was written for Kafka mounts its volume at Kafka's data path. The image's own data directory is
// then an anonymous volume, which "compose down" abandons. This file moves the data to the volume that the user meant.

// imageDataDir is the data directory that both images set.
const imageDataDir = "/var/lib/felix"

// kafkaDataDirs lists where Compose files mount the volumes of other images.
var kafkaDataDirs = []string{
	"/var/lib/kafka/data", "/var/lib/kafka", "/bitnami/kafka", "/bitnami", "/kafka", "/opt/kafka/data",
	"/tmp/kafka-logs", "/tmp/kraft-combined-logs", "/var/lib/redpanda/data", "/var/lib/redpanda",
}

// brokerFiles are the names of files that Kafka or Redpanda keeps at the top of a log directory.
var brokerFiles = []string{"meta.properties", "recovery-point-offset-checkpoint", "pid.lock", "startup_log"}

// anonymousVolume matches the source of a volume whose name Docker or Podman has generated.
var anonymousVolume = regexp.MustCompile(`/[0-9a-f]{64}/_data$`)

// mounts maps each mount point, except the root, to its directory within the mounted file system.
type mounts map[string]string

// parseMounts reads the format of /proc/self/mountinfo.
func parseMounts(mountInfo string) mounts {
	const rootField, mountPointField = 3, 4
	m := mounts{}
	for line := range strings.Lines(mountInfo) {
		if f := strings.Fields(line); len(f) > mountPointField && f[mountPointField] != "/" {
			m[f[mountPointField]] = f[rootField]
		}
	}
	return m
}

// volumeOf returns the source of the mount that contains dir.
func (m mounts) volumeOf(dir string) (source string, ok bool) {
	for ; filepath.IsAbs(dir) && dir != "/"; dir = filepath.Dir(dir) {
		if source, ok := m[dir]; ok {
			return source, true
		}
	}
	return "", false
}

// kafkaVolumes returns those of dirs that exist on a volume. Podman and systemd mount /tmp without being asked.
func (m mounts) kafkaVolumes(dirs []string) (volumes []string) {
	for _, dir := range dirs {
		dir = filepath.Clean(strings.TrimSpace(dir))
		_, isMountPoint := m[dir]
		_, onVolume := m.volumeOf(dir)
		if strings.HasPrefix(dir+"/", "/tmp/") {
			onVolume = isMountPoint && dir != "/tmp"
		}
		if info, err := os.Stat(dir); err == nil && info.IsDir() && onVolume {
			volumes = append(volumes, dir)
		}
	}
	return volumes
}

// chooseDataDir returns the directory for the node's data, given the configured one and the volumes at Kafka's data
// paths. isDefault reports that the user has not changed the setting. The warning is about a volume that stays unused.
func (m mounts) chooseDataDir(own string, isDefault bool, volumes []string) (dir, warning string) {
	contains := func(volume string) bool { return strings.HasPrefix(own+"/", volume+"/") }
	if len(volumes) == 0 || slices.ContainsFunc(volumes, contains) {
		return own, ""
	}
	unused := func(reason string) (string, string) {
		return own, fmt.Sprintf("the volume at %s is unused%s: to keep records beyond this container, "+
			"mount a new volume at %s, unless you already have", volumes[0], reason, own)
	}
	if !isDefault || hasNodeData(own) {
		return unused("")
	}
	// The data of an earlier container comes first, because ignoring it would look like a loss of all records.
	for _, volume := range volumes {
		if dir := filepath.Join(volume, "felix"); hasNodeData(dir) {
			return dir, ""
		}
	}
	switch source, mounted := m.volumeOf(own); {
	case mounted && !anonymousVolume.MatchString(source):
		return unused("") // the user has mounted a volume for Felix
	case hasBrokerData(volumes[0]):
		// Kafka does not start beside a directory that is not a partition, so the user could not go back.
		return unused(", because it may have the data of another broker")
	case unix.Access(volumes[0], unix.W_OK) != nil:
		return unused(fmt.Sprintf(", because user %d cannot write to it", os.Geteuid()))
	default:
		return filepath.Join(volumes[0], "felix"), ""
	}
}

// hasNodeData reports whether a node may have stored data in dir. Other files do not count, because the image's data
// directory is also its home directory, where users put backups.
func hasNodeData(dir string) bool {
	return slices.ContainsFunc([]string{"meta", "raft", "journal", "shards", "RESTORING"}, func(name string) bool {
		_, err := os.Lstat(filepath.Join(dir, name))
		return !errors.Is(err, fs.ErrNotExist)
	})
}

// hasBrokerData reports whether a volume has a log directory of Kafka or Redpanda, or a directory that cannot be read.
func hasBrokerData(volume string) bool {
	const maxDepth = 2 // as in /bitnami, which has kafka/data
	return fs.WalkDir(os.DirFS(volume), ".", func(path string, e fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case slices.Contains(brokerFiles, e.Name()):
			return fs.ErrExist
		case e.IsDir() && (e.Name() == "lost+found" || strings.Count(path, "/") >= maxDepth):
			return fs.SkipDir
		default:
			return nil
		}
	}) != nil
}

// ChooseDataDir returns own, or a directory on the volume that the user has mounted for Kafka's data. The warning is
// about a volume that stays unused.
func (o *Defaults) ChooseDataDir(own string) (dir, warning string) {
	mountInfo, _ := os.ReadFile("/proc/self/mountinfo") // only Linux has it, and only Linux runs the image
	m := parseMounts(string(mountInfo))
	return m.chooseDataDir(own, own == imageDataDir, m.kafkaVolumes(o.dataDirs))
}
