package server

import "strconv"

// redisArgs returns the command line of a Redis server that logs every write and syncs once per second.
func (in *Installation) redisArgs(cfg Config, port int) []string {
	argv := []string{
		"redis-server", "--bind", "127.0.0.1", "--dir", cfg.DataDir, "--save", "",
		"--appendonly", "yes", "--appendfsync", "everysec", "--auto-aof-rewrite-percentage", "0",
	}
	if cfg.Kind == Redis {
		return append(argv, "--port", strconv.Itoa(port))
	}
	return append(argv, "--port", "0", "--tls-port", strconv.Itoa(port), "--tls-auth-clients", "no",
		"--tls-cert-file", in.TLS.Cert(), "--tls-key-file", in.TLS.Key())
}
