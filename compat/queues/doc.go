// Package queues tests work queues with Kafka share consumers (Java, franz-go and confluent-kafka) and native workers.
//
// Each worker is a process, so that it can crash. Its arguments are the server addresses, the topic, the group, and
// "accept" or "reject" for all jobs. It exits without any cleanup at a job with the value "poison". The workers of a
// queue append these lines to one file, which orders their events:
//
//	delivered CLIENT PARTITION OFFSET ATTEMPT CRC32
//	handled CLIENT PARTITION OFFSET ATTEMPT CRC32
//	confirmed CLIENT PARTITION OFFSET ATTEMPT CRC32
//
// The second line precedes an acknowledgement. The third follows a successful one, and only share consumers print it.
// The variable QUEUE_WORKER_ID is appended to CLIENT, and QUEUE_WORKER_MAX_JOBS limits the jobs that a worker holds.
package queues
