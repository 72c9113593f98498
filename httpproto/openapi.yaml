openapi: 3.0.3
info:
  title: Felix HTTP API
  version: "1"
  description: >-
    Records, work queues and caches. Any node serves any request. A name such as a topic's is that of Kafka clients:
    NAME, or NAMESPACE.NAME. A request that changes something is rejected if it has an Origin header.
  license: {name: Apache-2.0, url: "https://www.apache.org/licenses/LICENSE-2.0"}
servers:
  - url: http://127.0.0.1:8082
security: [{}, {basic: []}, {bearer: []}]

paths:
  /topics/{topic}/records:
    post:
      operationId: produce
      summary: Store one record. The body is its value.
      parameters:
        - $ref: "#/components/parameters/topic"
        - {name: key, in: query, schema: {type: string}, description: "Selects the partition. Without it, the key is null."}
        - {name: partition, in: query, schema: {type: integer, minimum: 0}}
        - name: header
          in: query
          description: A header of the record, as NAME:VALUE. It can be repeated.
          schema: {type: array, items: {type: string, pattern: ":"}}
        - {name: delay_ms, in: query, schema: {type: integer, minimum: 0}, description: Queues deliver the job after this time.}
        - {name: tombstone, in: query, schema: {type: boolean}, description: Stores a null value. The body must be empty.}
        - {name: topic_id, in: query, schema: {$ref: "#/components/schemas/TopicID"}}
        - name: schema
          in: query
          description: >-
            Encodes the body, which is JSON of up to 64 KiB, with this version of the subject TOPIC-value. It requires the
            permission schema.read on that subject and its references. latest can be ten seconds old, unless the body would not match it.
          schema: {type: string, pattern: "^(latest|[1-9][0-9]*)$"}
        - name: message
          in: query
          description: The Protobuf message for schema. The default is the first.
          schema: {type: string, minLength: 1}
        - $ref: "#/components/parameters/idempotencyKey"
      requestBody: {$ref: "#/components/requestBodies/Value"}
      responses:
        "200":
          description: The record was acknowledged at the topic's consistency level.
          content: {application/json: {schema: {$ref: "#/components/schemas/Position"}}}
        default: {$ref: "#/components/responses/Error"}

  /topics/{topic}/batch:
    post:
      operationId: produce_records
      summary: Store several records, in the format that a read returns. At most 8 MiB.
      parameters:
        - $ref: "#/components/parameters/topic"
        - {name: topic_id, in: query, schema: {$ref: "#/components/schemas/TopicID"}}
        - $ref: "#/components/parameters/idempotencyKey"
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              additionalProperties: false
              required: [records]
              properties:
                records:
                  type: array
                  minItems: 1
                  items:
                    type: object
                    description: Set a field or its _base64 form, not both. A header requires a name.
                    additionalProperties: false
                    properties:
                      key: {type: string, nullable: true}
                      key_base64: {type: string, format: byte}
                      value: {type: string, nullable: true}
                      value_base64: {type: string, format: byte}
                      headers: {$ref: "#/components/schemas/Record/properties/headers"}
                      partition: {type: integer, minimum: 0}
                      delay_ms: {type: integer, format: int64, minimum: 0}
                      offset: {type: integer, format: int64, description: Ignored.}
                      timestamp_ms:
                        type: integer
                        format: int64
                        minimum: -1
                        description: Kept if it is positive, unless the topic uses LogAppendTime. The default is the time of the write.
                      id:
                        type: string
                        minLength: 1
                        maxLength: 255
                        description: Stores the record once, like Idempotency-Key. Set it on every record, up to 1,000, or on none.
      responses:
        "200": {$ref: "#/components/responses/Batch"}
        "500": {$ref: "#/components/responses/Batch"}
        default: {$ref: "#/components/responses/Error"}

  /topics/{topic}:
    post:
      operationId: produce_batch
      summary: Store several records, in version 2 of the format of Confluent's REST proxy.
      parameters:
        - $ref: "#/components/parameters/topic"
        - {name: topic_id, in: query, schema: {$ref: "#/components/schemas/TopicID"}}
        - $ref: "#/components/parameters/idempotencyKey"
      requestBody: {$ref: "#/components/requestBodies/Batch"}
      responses:
        "200": {$ref: "#/components/responses/Batch"}
        "500": {$ref: "#/components/responses/Batch"}
        default: {$ref: "#/components/responses/Error"}

  /topics/{topic}/partitions/{partition}:
    post:
      operationId: produce_batch_to_partition
      summary: Store several records in one partition.
      parameters:
        - $ref: "#/components/parameters/topic"
        - $ref: "#/components/parameters/partition"
        - {name: topic_id, in: query, schema: {$ref: "#/components/schemas/TopicID"}}
        - $ref: "#/components/parameters/idempotencyKey"
      requestBody: {$ref: "#/components/requestBodies/Batch"}
      responses:
        "200": {$ref: "#/components/responses/Batch"}
        "500": {$ref: "#/components/responses/Batch"}
        default: {$ref: "#/components/responses/Error"}

  /topics/{topic}/partitions/{partition}/records:
    get:
      operationId: read
      summary: Read committed records, up to about 1 MiB.
      parameters:
        - $ref: "#/components/parameters/topic"
        - $ref: "#/components/parameters/partition"
        - name: from
          in: query
          description: The cursor of the previous read, an offset, earliest (the default) or latest.
          schema: {type: string, pattern: "^(c1[.][A-Za-z0-9_.-]+|[0-9]+|earliest|latest)$"}
        - name: from_time_ms
          in: query
          description: Starts at the first record from this Unix time on, instead of at from.
          schema: {type: integer, format: int64, minimum: 0}
        - {name: limit, in: query, schema: {type: integer, minimum: 1, maximum: 1000, default: 100}}
        - name: wait_ms
          in: query
          description: How long to wait for the first record.
          schema: {type: integer, minimum: 0, maximum: 30000, default: 0}
        - {name: encoding, in: query, schema: {$ref: "#/components/schemas/Encoding"}}
      responses:
        "200":
          description: The records, which may be none.
          content:
            application/json:
              schema:
                type: object
                required: [records, next_offset, end_offset, cursor]
                properties:
                  records: {type: array, items: {$ref: "#/components/schemas/Record"}}
                  next_offset: {type: integer, format: int64, description: The offset at which the next read starts.}
                  cursor:
                    type: string
                    maxLength: 512
                    description: The from of the next read. That read fails with log_replaced if offsets now mean other records.
                  end_offset: {type: integer, format: int64, description: The end of the committed records.}
        default: {$ref: "#/components/responses/Error"}

  /topics/{topic}/partitions:
    get:
      operationId: list_partitions
      summary: List the partitions and their offsets.
      parameters: [{$ref: "#/components/parameters/topic"}]
      responses:
        "200":
          description: All partitions, in order.
          content:
            application/json:
              schema:
                type: object
                required: [partitions, topic_id]
                properties:
                  topic_id: {$ref: "#/components/schemas/TopicID"}
                  partitions:
                    type: array
                    items:
                      type: object
                      required: [partition, start_offset, end_offset]
                      properties:
                        partition: {type: integer}
                        start_offset: {type: integer, format: int64, description: The first offset that can be read.}
                        end_offset: {type: integer, format: int64, description: The end of the committed records.}
        default: {$ref: "#/components/responses/Error"}

  /topics/{topic}/queues/{queue}:
    get:
      operationId: describe_queue
      summary: Count the jobs of a queue. This does not create it.
      parameters: [{$ref: "#/components/parameters/topic"}, {$ref: "#/components/parameters/queue"}]
      responses:
        "200":
          description: The sums over all partitions.
          content:
            application/json:
              schema:
                type: object
                required: [ready, waiting, blocked, claimed, dead]
                properties:
                  ready: {type: integer, format: int64, description: Includes all offsets that no claim has reached.}
                  waiting: {type: integer, format: int64, description: Jobs that are not due.}
                  blocked: {type: integer, format: int64, description: Jobs that wait for an earlier job of their key.}
                  claimed: {type: integer, format: int64, description: Jobs that are running.}
                  dead: {type: integer, format: int64, description: Dead letters.}
                  exists: {type: boolean, enum: [false], description: Present only if no partition has the queue.}
        default: {$ref: "#/components/responses/Error"}

  /topics/{topic}/queues/{queue}/cancel:
    post:
      operationId: cancel
      summary: Finish a job without running it.
      parameters: [{$ref: "#/components/parameters/topic"}, {$ref: "#/components/parameters/queue"}]
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              additionalProperties: false
              required: [partition, offset]
              properties:
                partition: {type: integer, minimum: 0}
                offset: {type: integer, format: int64, minimum: 0}
                timestamp_ms: {type: integer, format: int64, description: "If the record has another, the request fails with timestamp_mismatch."}
                duplicate: {type: boolean, description: Ignored.}
      responses:
        "200":
          description: The outcome. A running job is unchanged.
          content:
            application/json:
              schema:
                type: object
                required: [outcome]
                properties:
                  outcome: {type: string, enum: [cancelled, finished, running]}
        default: {$ref: "#/components/responses/Error"}

  /topics/{topic}/queues/{queue}/dead-letters:
    get:
      operationId: list_dead_letters
      summary: List dead letters with their records, by partition and offset, up to about 1 MiB.
      parameters:
        - $ref: "#/components/parameters/topic"
        - $ref: "#/components/parameters/queue"
        - {name: filter, in: query, schema: {type: string, maxLength: 2048}, description: 'A condition on key, id, value, header or error, such as key = "c17".'}
        - {name: from, in: query, schema: {type: string, pattern: "^[0-9]+:[0-9]+$"}, description: "PARTITION:OFFSET, as in next."}
        - {name: limit, in: query, schema: {type: integer, minimum: 1, maximum: 1000, default: 100}}
        - {name: encoding, in: query, schema: {$ref: "#/components/schemas/Encoding"}}
      responses:
        "200":
          description: One page, which may be empty even if it is not the last.
          content:
            application/json:
              schema:
                type: object
                required: [dead_letters, next]
                properties:
                  dead_letters: {type: array, items: {$ref: "#/components/schemas/DeadLetter"}}
                  undecoded: {type: integer, description: "With filter, the jobs that this page has passed without being able to decode them."}
                  next: {type: string, nullable: true, description: "The from of the next request, or null after the last page."}
        default: {$ref: "#/components/responses/Error"}

  /topics/{topic}/queues/{queue}/jobs:
    get:
      operationId: list_jobs
      summary: List unfinished jobs with their records, by partition and offset, up to about 1 MiB. This claims nothing.
      parameters:
        - $ref: "#/components/parameters/topic"
        - $ref: "#/components/parameters/queue"
        - {name: state, in: query, schema: {type: string, enum: [ready, waiting, blocked, claimed, dead]}, description: "The default is all but dead, or all with filter."}
        - {name: filter, in: query, schema: {type: string, maxLength: 2048}, description: 'A condition on key, id, value, header or error, such as key = "c17".'}
        - {name: from, in: query, schema: {type: string, pattern: "^[0-9]+:[0-9]+$"}, description: "PARTITION:OFFSET, as in next."}
        - {name: limit, in: query, schema: {type: integer, minimum: 1, maximum: 1000, default: 100}}
        - {name: encoding, in: query, schema: {$ref: "#/components/schemas/Encoding"}}
      responses:
        "200":
          description: One page, which may be empty even if it is not the last.
          content:
            application/json:
              schema:
                type: object
                required: [jobs, next]
                properties:
                  jobs: {type: array, items: {$ref: "#/components/schemas/JobStatus"}}
                  undecoded: {type: integer, description: "With filter, the jobs that this page has passed without being able to decode them."}
                  next: {type: string, nullable: true, description: "The from of the next request, or null after the last page."}
        default: {$ref: "#/components/responses/Error"}

  /topics/{topic}/queues/{queue}/jobs/{partition}/{offset}:
    get:
      operationId: describe_job
      summary: Show the state of one job. This claims nothing.
      parameters:
        - $ref: "#/components/parameters/topic"
        - $ref: "#/components/parameters/queue"
        - $ref: "#/components/parameters/partition"
        - {name: offset, in: path, required: true, schema: {type: integer, format: int64, minimum: 0}, example: 0}
        - {name: encoding, in: query, schema: {$ref: "#/components/schemas/Encoding"}}
      responses:
        "200":
          description: The job.
          content: {application/json: {schema: {$ref: "#/components/schemas/JobStatus"}}}
        default: {$ref: "#/components/responses/Error"}

  /topics/{topic}/queues/{queue}/redrive:
    post:
      operationId: redrive
      summary: Return dead letters to the queue, with their attempts reset. Those of deleted records stay.
      parameters: [{$ref: "#/components/parameters/topic"}, {$ref: "#/components/parameters/queue"}]
      requestBody: {$ref: "#/components/requestBodies/DeadLetters"}
      responses:
        "200": {$ref: "#/components/responses/Count"}
        default: {$ref: "#/components/responses/Error"}

  /topics/{topic}/queues/{queue}/discard:
    post:
      operationId: discard
      summary: Delete dead letters. Their records stay in the topic.
      parameters: [{$ref: "#/components/parameters/topic"}, {$ref: "#/components/parameters/queue"}]
      requestBody: {$ref: "#/components/requestBodies/DeadLetters"}
      responses:
        "200": {$ref: "#/components/responses/Count"}
        default: {$ref: "#/components/responses/Error"}

  /topics/{topic}/queues/{queue}/claim:
    post:
      operationId: claim
      summary: Claim jobs from any partitions. The first claim creates the queue.
      parameters: [{$ref: "#/components/parameters/topic"}, {$ref: "#/components/parameters/queue"}]
      requestBody:
        content:
          application/json:
            schema:
              type: object
              additionalProperties: false
              properties:
                count: {type: integer, minimum: 1, maximum: 100, default: 1}
                wait_ms: {type: integer, minimum: 0, maximum: 30000, default: 0, description: How long to wait for the first job.}
                visibility_ms: {$ref: "#/components/schemas/Visibility"}
                encoding: {$ref: "#/components/schemas/Encoding"}
                worker: {type: string, maxLength: 128, description: The worker's name. Workers with the same name take turns with jobs whose claims keep expiring. The default is its IP address.}
      responses:
        "200":
          description: The jobs, which may be none.
          content:
            application/json:
              schema:
                type: object
                required: [jobs, visibility_ms]
                properties:
                  jobs: {type: array, items: {$ref: "#/components/schemas/Job"}}
                  visibility_ms: {type: integer, format: int64, description: How long the claims last.}
        default: {$ref: "#/components/responses/Error"}

  /topics/{topic}/queues/{queue}/ack:
    post:
      operationId: ack
      summary: Finish jobs.
      parameters: [{$ref: "#/components/parameters/topic"}, {$ref: "#/components/parameters/queue"}]
      requestBody: {$ref: "#/components/requestBodies/Receipts"}
      responses:
        "200": {$ref: "#/components/responses/Finished"}
        default: {$ref: "#/components/responses/Error"}

  /topics/{topic}/queues/{queue}/nack:
    post:
      operationId: nack
      summary: Release jobs for another attempt.
      parameters: [{$ref: "#/components/parameters/topic"}, {$ref: "#/components/parameters/queue"}]
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              additionalProperties: false
              required: [receipts]
              properties:
                receipts: {$ref: "#/components/schemas/Receipts"}
                delay_ms: {type: integer, format: int64, minimum: 0, description: "The default is the queue's backoff, or else 5 s. Both double with each attempt."}
                error: {$ref: "#/components/schemas/ErrorText"}
      responses:
        "200": {$ref: "#/components/responses/Finished"}
        default: {$ref: "#/components/responses/Error"}

  /topics/{topic}/queues/{queue}/extend:
    post:
      operationId: extend
      summary: Renew claims. The receipts stay valid.
      parameters: [{$ref: "#/components/parameters/topic"}, {$ref: "#/components/parameters/queue"}]
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              additionalProperties: false
              required: [receipts]
              properties:
                receipts: {$ref: "#/components/schemas/Receipts"}
                visibility_ms: {$ref: "#/components/schemas/Visibility"}
      responses:
        "200": {$ref: "#/components/responses/Finished"}
        default: {$ref: "#/components/responses/Error"}

  /topics/{topic}/queues/{queue}/reject:
    post:
      operationId: reject
      summary: Make jobs dead letters.
      parameters: [{$ref: "#/components/parameters/topic"}, {$ref: "#/components/parameters/queue"}]
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              additionalProperties: false
              required: [receipts]
              properties:
                receipts: {$ref: "#/components/schemas/Receipts"}
                error: {$ref: "#/components/schemas/ErrorText"}
      responses:
        "200": {$ref: "#/components/responses/Finished"}
        default: {$ref: "#/components/responses/Error"}

  /topics/{topic}/schedules:
    get:
      operationId: list_schedules
      summary: List the topic's schedules by name, up to about 512 KiB.
      parameters:
        - $ref: "#/components/parameters/topic"
        - {name: from, in: query, schema: {type: string}, description: "The first name, as in next."}
        - {name: limit, in: query, schema: {type: integer, minimum: 1, maximum: 1000, default: 100}}
      responses:
        "200":
          description: One page.
          content:
            application/json:
              schema:
                type: object
                required: [schedules, next]
                properties:
                  schedules: {type: array, items: {$ref: "#/components/schemas/Schedule"}}
                  next: {type: string, nullable: true, description: "The from of the next request, or null after the last page."}
        default: {$ref: "#/components/responses/Error"}

  /topics/{topic}/schedules/{name}:
    parameters:
      - $ref: "#/components/parameters/topic"
      - {name: name, in: path, required: true, schema: {type: string, minLength: 1, maxLength: 255}, example: nightly}
    get:
      operationId: get_schedule
      summary: Show a schedule.
      responses:
        "200": {$ref: "#/components/responses/Schedule"}
        default: {$ref: "#/components/responses/Error"}
    put:
      operationId: put_schedule
      summary: Create or replace a schedule. If its timing is unchanged, so is its next tick. A pause continues.
      description: >-
        Each tick writes the value and the headers to the partition of its key, with its due time in Unix
        milliseconds in the header felix-tick. Set at, every_ms, both, or cron. The value and the headers have at most 16 KiB.
      parameters:
        - name: schema
          in: query
          description: Encodes value_json once, with this version of the subject TOPIC-value, as in a write.
          schema: {type: string, pattern: "^(latest|[1-9][0-9]*)$"}
        - {name: message, in: query, description: The Protobuf message for schema., schema: {type: string, minLength: 1}}
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              additionalProperties: false
              properties:
                key: {type: string, minLength: 1, maxLength: 255, description: The default is the name.}
                at: {type: string, format: date-time, description: "The only tick, at most a day ago; or the time from which every_ms counts."}
                every_ms: {type: integer, format: int64, minimum: 1000, maximum: 3153600000000}
                cron: {type: string, maxLength: 512, description: "Minute, hour, day of month, month and day of week."}
                time_zone: {type: string, description: The IANA time zone of cron. The default is UTC.}
                value: {type: string}
                value_base64: {type: string, format: byte}
                value_json: {description: The value for schema to encode.}
                headers: {$ref: "#/components/schemas/Record/properties/headers"}
            example: {cron: 30 2 * * *, time_zone: Europe/Berlin, value: close-day}
      responses:
        "200": {$ref: "#/components/responses/Schedule"}
        default: {$ref: "#/components/responses/Error"}
    delete:
      operationId: delete_schedule
      summary: Delete a schedule. No tick follows the response. Its earlier ticks stay in the topic.
      responses:
        "200":
          description: The schedule does not exist now.
          content:
            application/json:
              schema:
                type: object
                required: [deleted]
                properties:
                  deleted: {type: boolean, description: False if there was no such schedule.}
        default: {$ref: "#/components/responses/Error"}

  /topics/{topic}/schedules/{name}/pause:
    post:
      operationId: pause_schedule
      summary: Stop the ticks until the schedule is resumed. No tick follows the response.
      parameters:
        - $ref: "#/components/parameters/topic"
        - {name: name, in: path, required: true, schema: {type: string, minLength: 1, maxLength: 255}, example: nightly}
      responses:
        "200": {$ref: "#/components/responses/Paused"}
        default: {$ref: "#/components/responses/Error"}

  /topics/{topic}/schedules/{name}/resume:
    post:
      operationId: resume_schedule
      summary: Continue at the next time. Missed times are skipped, but a single tick is written at once.
      parameters:
        - $ref: "#/components/parameters/topic"
        - {name: name, in: path, required: true, schema: {type: string, minLength: 1, maxLength: 255}, example: nightly}
      responses:
        "200": {$ref: "#/components/responses/Paused"}
        default: {$ref: "#/components/responses/Error"}

  /topics/{topic}/schedules/{name}/run:
    post:
      operationId: run_schedule
      summary: Write an additional tick now, even during a pause. Each request writes one.
      parameters:
        - $ref: "#/components/parameters/topic"
        - {name: name, in: path, required: true, schema: {type: string, minLength: 1, maxLength: 255}, example: nightly}
      responses:
        "200":
          description: The tick.
          content:
            application/json:
              schema:
                type: object
                required: [tick, partition, offset]
                properties:
                  tick: {type: string, format: date-time, description: The time in its header felix-tick.}
                  partition: {type: integer}
                  offset: {type: integer, format: int64}
        default: {$ref: "#/components/responses/Error"}

  /schedules:
    get:
      operationId: list_all_schedules
      summary: List the schedules of all topics that the client may read, by topic and name.
      parameters:
        - {name: from, in: query, schema: {type: string}, description: "TOPIC/NAME, as in next."}
        - {name: limit, in: query, schema: {type: integer, minimum: 1, maximum: 1000, default: 100}}
      responses:
        "200":
          description: One page, which may be empty even if it is not the last.
          content:
            application/json:
              schema:
                type: object
                required: [schedules, next, unavailable]
                properties:
                  schedules: {type: array, items: {$ref: "#/components/schemas/Schedule"}}
                  next: {type: string, nullable: true, description: "The from of the next request, or null after the last page."}
                  unavailable:
                    type: array
                    description: The topics of this page whose schedules could not be read.
                    items: {type: object, required: [topic, message], properties: {topic: {type: string}, message: {type: string}}}
        default: {$ref: "#/components/responses/Error"}

  /caches/{cache}/keys/{key}:
    parameters: [{$ref: "#/components/parameters/cache"}, {$ref: "#/components/parameters/key"}]
    get:
      operationId: get_key
      summary: Read a value.
      parameters:
        - {name: If-None-Match, in: header, schema: {type: string}, description: An ETag.}
      responses:
        "200":
          description: The value.
          headers: {ETag: {$ref: "#/components/headers/ETag"}}
          content: {application/octet-stream: {schema: {type: string, format: binary}}}
        "304": {description: The value still has that ETag.}
        default: {$ref: "#/components/responses/Error"}
    put:
      operationId: put_key
      summary: Write a value.
      parameters:
        - {name: ttl_ms, in: query, schema: {type: integer, minimum: 1}, description: "Without it, the key does not expire."}
        - $ref: "#/components/parameters/ifMatch"
        - {name: If-None-Match, in: header, schema: {type: string, enum: ["*"]}, description: Writes only if the key does not exist.}
      requestBody: {$ref: "#/components/requestBodies/Value"}
      responses:
        "204":
          description: The value was written.
          headers: {ETag: {$ref: "#/components/headers/ETag"}}
        default: {$ref: "#/components/responses/Error"}
    delete:
      operationId: delete_key
      summary: Delete a key.
      parameters: [{$ref: "#/components/parameters/ifMatch"}]
      responses:
        "204": {description: The key does not exist any more.}
        default: {$ref: "#/components/responses/Error"}

  /caches/{cache}/counters/{key}:
    parameters: [{$ref: "#/components/parameters/cache"}, {$ref: "#/components/parameters/key"}]
    get:
      operationId: get_counter
      summary: Read a counter.
      responses:
        "200": {$ref: "#/components/responses/Counter"}
        default: {$ref: "#/components/responses/Error"}
    post:
      operationId: add_to_counter
      summary: Add to a counter, which starts at 0.
      requestBody:
        content:
          application/json:
            schema:
              type: object
              additionalProperties: false
              properties:
                delta: {type: integer, format: int64, default: 1}
                ttl_ms: {type: integer, format: int64, minimum: 1, description: Applies only if this request creates the counter.}
      responses:
        "200": {$ref: "#/components/responses/Counter"}
        default: {$ref: "#/components/responses/Error"}
    delete:
      operationId: delete_counter
      summary: Delete a counter.
      responses:
        "204": {description: The counter does not exist any more.}
        default: {$ref: "#/components/responses/Error"}

  /health:
    get:
      operationId: health
      summary: Check the node for a load balancer. The status is 503 while it starts or stops, or is cut off from its cluster.
      security: []
      responses:
        "200":
          description: The node serves requests.
          content:
            application/json:
              schema:
                type: object
                required: [status]
                properties:
                  status: {type: string, enum: [ready]}
        default: {$ref: "#/components/responses/Error"}

components:
  securitySchemes:
    basic: {type: http, scheme: basic, description: "USER, or TENANT/USER, and its secret."}
    bearer: {type: http, scheme: bearer, description: A token for brokers.}

  parameters:
    topic: {name: topic, in: path, required: true, schema: {type: string}, example: jobs}
    partition: {name: partition, in: path, required: true, schema: {type: integer, minimum: 0}, example: 0}
    queue: {name: queue, in: path, required: true, schema: {type: string, maxLength: 255}, example: workers}
    cache: {name: cache, in: path, required: true, schema: {type: string}, example: sessions}
    key: {name: key, in: path, required: true, schema: {type: string}, example: alice}
    idempotencyKey:
      name: Idempotency-Key
      in: header
      schema: {type: string, minLength: 1, maxLength: 257}
      description: >-
        An ID of 1 to 255 bytes, with or without quotes. A repeat within the topic's felix.id.window.ms stores nothing, and returns
        the first position. In a batch without IDs, each record gets the ID KEY/INDEX. It is ignored if the topic cannot check IDs.
    ifMatch: {name: If-Match, in: header, schema: {type: string}, description: Applies the change only if the key has this ETag.}

  headers:
    ETag: {description: The version of the value., schema: {type: string}}

  requestBodies:
    Value:
      description: Any bytes. A record must not have a content type of Confluent's format.
      content: {application/octet-stream: {schema: {type: string, format: binary}}}
    Batch:
      required: true
      description: At most 8 MiB. A key selects the partition as in Kafka's Java producer.
      content:
        application/vnd.kafka.json.v2+json:
          schema:
            type: object
            required: [records]
            properties:
              records:
                type: array
                minItems: 1
                items:
                  type: object
                  properties: {key: {}, value: {}, partition: {type: integer, minimum: 0, nullable: true}}
        application/vnd.kafka.binary.v2+json:
          schema:
            type: object
            required: [records]
            properties:
              records:
                type: array
                minItems: 1
                items:
                  type: object
                  properties:
                    key: {type: string, format: byte, nullable: true}
                    value: {type: string, format: byte, nullable: true}
                    partition: {type: integer, minimum: 0, nullable: true}
    Receipts:
      required: true
      content:
        application/json:
          schema:
            type: object
            additionalProperties: false
            required: [receipts]
            properties: {receipts: {$ref: "#/components/schemas/Receipts"}}
    DeadLetters:
      required: true
      description: Either partition and offset, or all.
      content:
        application/json:
          schema:
            type: object
            additionalProperties: false
            properties:
              partition: {type: integer, minimum: 0}
              offset: {type: integer, format: int64, minimum: 0}
              all: {type: boolean}

  responses:
    Count:
      description: The number of dead letters that were changed.
      content:
        application/json:
          schema: {type: object, required: [count], properties: {count: {type: integer, format: int64}}}
    Error:
      description: The request has failed. The statuses 429 and 503 come with Retry-After.
      content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
    Batch:
      description: With 200, every record was stored. With 500 and partially_stored, check the error of each.
      content:
        application/vnd.kafka.v2+json: &batchResults
          schema:
            type: object
            required: [offsets]
            properties:
              code: {$ref: "#/components/schemas/Code"}
              message: {type: string}
              offsets:
                type: array
                items:
                  allOf:
                    - $ref: "#/components/schemas/Position"
                    - properties:
                        error_code: {type: integer, nullable: true, description: "50003 if a retry may succeed, or 50002."}
                        error: {type: string, nullable: true}
                        code: {$ref: "#/components/schemas/Code"}
        application/json: *batchResults
    Schedule:
      description: The schedule.
      content: {application/json: {schema: {$ref: "#/components/schemas/Schedule"}}}
    Paused:
      description: The state of the schedule.
      content:
        application/json:
          schema:
            type: object
            required: [paused, next_tick]
            properties:
              paused: {type: boolean}
              next_tick: {type: string, format: date-time, nullable: true}
    Finished:
      description: At least one receipt was accepted. If none was, the status is that of the first failure.
      content:
        application/json:
          schema:
            type: object
            required: [failed]
            properties:
              failed:
                type: array
                items:
                  allOf:
                    - $ref: "#/components/schemas/Error"
                    - {required: [receipt], properties: {receipt: {type: string}}}
              visibility_ms: {type: integer, format: int64, description: How long renewed claims last.}
              delay_ms: {type: integer, format: int64, description: "The delay that was granted to a nack with `delay_ms`. It is shorter if the request exceeded the server's limit."}
    Counter:
      description: The counter.
      content:
        application/json:
          schema:
            type: object
            properties:
              value: {type: integer, format: int64, description: "The sum. Absent after an add without the permission `cache.read`."}
              ttl_ms: {type: integer, format: int64, description: "The time until the counter expires, if it does."}

  schemas:
    Code:
      type: string
      description: After outcome_unknown or partially_stored, a write may have been applied. After any other code, it was not.
      enum: [invalid_request, unauthenticated, forbidden, not_found, key_not_found, method_not_allowed, stale_receipt,
             precondition_failed, too_large, unsupported_media_type, offset_out_of_range, quota_exceeded, overloaded,
             unavailable, outcome_unknown, partially_stored, timestamp_mismatch, log_replaced, id_reused]
    TopicID:
      type: string
      format: uuid
      description: Changes if the topic is deleted and created again. A write that has it goes only to that topic.
    Error:
      type: object
      required: [code, message]
      properties:
        code: {$ref: "#/components/schemas/Code"}
        message: {type: string}
        error_code: {type: integer, description: For clients of Confluent's REST proxy.}
        resume_offset: {type: integer, format: int64, description: "With log_replaced, the first offset that may hold another record."}
    Position:
      type: object
      required: [partition, offset]
      properties:
        partition: {type: integer}
        offset: {type: integer, format: int64, nullable: true, description: Null if the topic is only in memory.}
        timestamp_ms: {type: integer, format: int64, description: "Absent in Confluent's format, and without an offset."}
        duplicate: {type: boolean, description: "Whether the record was already stored. Absent unless its ID was checked, and in Confluent's format."}
    Record:
      type: object
      description: A key, value or header that is not UTF-8, or has control characters, is in the field with the suffix _base64 instead.
      required: [partition, offset]
      properties:
        partition: {type: integer}
        offset: {type: integer, format: int64}
        timestamp_ms: {type: integer, format: int64}
        key: {type: string, nullable: true}
        key_base64: {type: string, format: byte, nullable: true}
        value: {type: string, nullable: true}
        value_base64: {type: string, format: byte, nullable: true}
        value_json: {description: "With the encoding json, the decoded value. It can be of any type."}
        schema_id: {type: integer, description: The schema that has decoded value_json.}
        schema_error: {type: string, description: "With the encoding json, why the value is in value_base64 instead."}
        headers:
          type: array
          items:
            type: object
            properties:
              name: {type: string}
              name_base64: {type: string, format: byte}
              value: {type: string, nullable: true}
              value_base64: {type: string, format: byte, nullable: true}
        error: {type: string, description: Replaces the contents of a record that is too large or cannot be decoded.}
    Schedule:
      type: object
      required: [name, headers, next_tick, last_tick, partition, paused, skipped]
      properties:
        topic: {type: string, description: Only in the list of all topics.}
        name: {type: string}
        key: {type: string, description: "Absent for a schedule from before metadata version 4, whose ticks go to partition 0."}
        at: {type: string, format: date-time}
        every_ms: {type: integer, format: int64}
        cron: {type: string}
        time_zone: {type: string}
        value: {type: string}
        value_base64: {type: string, format: byte}
        headers: {$ref: "#/components/schemas/Record/properties/headers"}
        next_tick: {type: string, format: date-time, nullable: true, description: Null if the schedule is done. It then stays listed for a day.}
        last_tick: {type: string, format: date-time, nullable: true, description: When the latest tick was due.}
        last_offset: {type: integer, format: int64, description: The offset of that tick.}
        upcoming: {type: array, items: {type: string, format: date-time}, description: "Up to three next ticks, except in a list or during a pause."}
        partition: {type: integer, description: The partition of the ticks.}
        paused: {type: boolean, description: "While this is true, next_tick can be in the past."}
        skipped: {type: integer, format: int64, description: "The times that got no tick, because an earlier tick was late or the schedule was paused."}
        author: {type: string}
        problem: {type: string, description: "Why the schedule cannot write, and the remedy."}
    Job:
      allOf:
        - $ref: "#/components/schemas/Record"
        - required: [receipt, attempt]
          properties:
            receipt: {type: string, description: Identifies this delivery. It grants no permission.}
            attempt: {type: integer, minimum: 1}
    DeadLetter:
      allOf:
        - $ref: "#/components/schemas/Record"
        - required: [reason, attempts, failed_at_ms]
          description: If the record was deleted, error replaces its contents.
          properties:
            reason: {type: string, description: "Such as attempts_exhausted or rejected."}
            attempts: {type: integer}
            failed_at_ms: {type: integer, format: int64}
            last_failure: {$ref: "#/components/schemas/Failure"}
    JobStatus:
      allOf:
        - $ref: "#/components/schemas/Record"
        - required: [state]
          description: A finished job has only its state and position.
          properties:
            state: {type: string, enum: [ready, waiting, blocked, claimed, dead, finished]}
            attempts: {type: integer}
            due_ms: {type: integer, format: int64, description: When a waiting job becomes ready.}
            worker: {type: string, description: "Of a claimed job, unless an earlier leader delivered it."}
            reason: {type: string, description: Of a dead job.}
            last_failure: {$ref: "#/components/schemas/Failure"}
    Failure:
      type: object
      description: The latest error that was reported for a job.
      required: [error, attempt, at_ms]
      properties:
        error: {type: string}
        worker: {type: string}
        attempt: {type: integer}
        at_ms: {type: integer, format: int64}
    ErrorText: {type: string, description: "Why the jobs have failed. The first 1,024 bytes are stored."}
    Receipts: {type: array, minItems: 1, maxItems: 1000, items: {type: string}}
    Encoding:
      type: string
      enum: [auto, base64, json]
      default: auto
      description: >-
        With base64, keys, values and the values of headers are always in the fields with the suffix _base64. With json, a
        value that is not null is decoded by its schema, which must be one of the subject TOPIC-value. That requires the
        permission schema.read on the subject and its references.
    Visibility:
      type: integer
      format: int64
      minimum: 1
      description: How long a claim lasts from now. The default is the queue's visibility timeout.
