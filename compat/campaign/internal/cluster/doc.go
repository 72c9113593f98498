// Package cluster injects faults into a cluster of real servers under load. It requires root, iproute2, nftables,
// loop devices and the kernel's traffic control (htb, tbf and u32).
//
// Each node has its own network namespace and ext4 volume. The campaign itself runs in private network and mount
// namespaces, so concurrent runs cannot conflict, and the kernel removes the links and mounts however a run ends.
//
// A round injects a fault, requires Quorum shards to accept writes while a majority is unaffected, and removes the
// fault. Without further help, every replica must then be in sync again and every client must make progress. Each
// workload checks its own history. The replicas' segment files are compared before any data is destroyed, and at the
// end.
//
// RunMoves instead aims each fault at a step of a shard move, RunResize adds and removes nodes, and RunUpgrade replaces
// their binaries. RunMaintenance injects no fault, and measures what planned operations cost ordinary clients.
// RunMirror and RunFailover disturb both ends of a mirror. RunKafkaPrograms replaces the workloads with the programs
// of Apache Kafka's system tests. With -only long-jobs, Run, RunMoves and RunFailover run only longJobWorkload.
//
// A file that is named after a scenario, such as upgrade_state.go, must not be used by the other files. The release check
// relies on that to keep the passes of the other scenarios; see kinds.go in the command.
//
// To extend the campaign, add an entry to faults, or to newWorkloads and clusterThirds.
package cluster
