package connect

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/felixlog/felix/compat/harness"
)

// startStandalone starts a standalone worker that runs the connectors. The worker stores its offsets in dir and logs
// to dir/standalone.log.
func startStandalone(dir, addr, classpath string, connectors map[string]map[string]string) (*harness.Process, error) {
	port, err := harness.FreePort()
	if err != nil {
		return nil, err
	}
	settings := commonSettings(addr)
	settings["offset.storage.file.filename"] = filepath.Join(dir, "offsets")
	settings["listeners"] = fmt.Sprintf("http://127.0.0.1:%d", port)
	files := []string{filepath.Join(dir, "worker.properties")}
	err = errors.Join(os.MkdirAll(dir, 0o755), os.WriteFile(files[0], properties(settings), 0o600))
	for _, name := range slices.Sorted(maps.Keys(connectors)) {
		config := maps.Clone(connectors[name])
		config["name"] = name
		file := filepath.Join(dir, name+".properties")
		files = append(files, file)
		err = errors.Join(err, os.WriteFile(file, properties(config), 0o600))
	}
	if err != nil {
		return nil, err
	}
	return harness.StartProcess(filepath.Join(dir, "standalone.log"),
		javaCommand(classpath, "org.apache.kafka.connect.cli.ConnectStandalone", files...)...)
}
