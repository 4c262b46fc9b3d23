# A sharded cluster: 3 config servers, 2 shards of 3 members, 2 routers.
#
# This is the base of ../kubernetes-secured, which docs/guides/containers.md applies. By itself it has
# no authentication, so every pod of the Kubernetes cluster can read and change all data.
#
# Clients connect to mongodb://psdb-router:27016/?loadBalanced=true. The job initiates the replica sets
# and adds the shards; it is idempotent.
#
# The headless services publish members that are not ready, because members must reach each other
# to form a replica set before they can become ready.
#
# A set's members prefer different nodes, and its disruption budget lets a drain evict one at a time,
# so that the set keeps its majority. The preference is not a rule, so one node can run the example.
#
# DNS keeps a replaced member's former address for 30 seconds, during which the others cannot reach it.
# minReadySeconds therefore keeps a rollout from stopping the next member, and with it the majority.

apiVersion: v1
kind: Service
metadata: {name: psdb-config, labels: {app: psdb}}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: psdb, part: config}
  ports: [{port: 27019}]
---
apiVersion: v1
kind: Service
metadata: {name: psdb-a, labels: {app: psdb}}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: psdb, part: a}
  ports: [{port: 27018}]
---
apiVersion: v1
kind: Service
metadata: {name: psdb-b, labels: {app: psdb}}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: psdb, part: b}
  ports: [{port: 27018}]
---
# A cursor or transaction lives on one router. With loadBalanced=true, which port 27016 requires, a
# driver keeps it on one connection. A client of port 27017 relies on the affinity, which expires.
apiVersion: v1
kind: Service
metadata: {name: psdb-router, labels: {app: psdb}}
spec:
  selector: {app: psdb, part: router}
  sessionAffinity: ClientIP
  sessionAffinityConfig: {clientIP: {timeoutSeconds: 86400}}
  ports: [{name: plain, port: 27017}, {name: load-balanced, port: 27016}]
---
# Used only by the job, because no router is ready until the cluster has a shard.
apiVersion: v1
kind: Service
metadata: {name: psdb-routers, labels: {app: psdb}}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: psdb, part: router}
  ports: [{port: 27017}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: psdb-config, labels: {app: psdb, part: config}}
spec:
  serviceName: psdb-config
  replicas: 3
  podManagementPolicy: Parallel
  minReadySeconds: 35
  selector: {matchLabels: {app: psdb, part: config}}
  template:
    metadata: {labels: {app: psdb, part: config}}
    spec:
      securityContext: {runAsNonRoot: true, runAsUser: 10001, runAsGroup: 10001, fsGroup: 10001}
      terminationGracePeriodSeconds: 30
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector: {matchLabels: {app: psdb, part: config}}
      containers:
        - name: psdb
          image: psdb:latest
          imagePullPolicy: IfNotPresent
          command: ["psdb", "configsvr", "--replSet", "config", "--bind_ip_all", "--dbpath", "/data/db",
                    "--cacheSizeMB", "64"]
          resources: {requests: {memory: 192Mi}, limits: {memory: 512Mi}}
          ports: [{containerPort: 27019}]
          readinessProbe:
            exec: {command: ["psdb-healthcheck", "--ready", "127.0.0.1:27019"]}
            periodSeconds: 10
            timeoutSeconds: 10
          # A member listens only after it has read its data, which may take up to a day.
          startupProbe:
            exec: {command: ["psdb-healthcheck", "127.0.0.1:27019"]}
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 8640
          livenessProbe:
            exec: {command: ["psdb-healthcheck", "127.0.0.1:27019"]}
            periodSeconds: 20
            timeoutSeconds: 10
            failureThreshold: 6
          volumeMounts: [{name: data, mountPath: /data/db}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 2Gi}}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: psdb-config, labels: {app: psdb}}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: psdb, part: config}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: psdb-a, labels: {app: psdb, part: a}}
spec:
  serviceName: psdb-a
  replicas: 3
  podManagementPolicy: Parallel
  minReadySeconds: 35
  selector: {matchLabels: {app: psdb, part: a}}
  template:
    metadata: {labels: {app: psdb, part: a}}
    spec:
      securityContext: {runAsNonRoot: true, runAsUser: 10001, runAsGroup: 10001, fsGroup: 10001}
      terminationGracePeriodSeconds: 30
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector: {matchLabels: {app: psdb, part: a}}
      containers:
        - name: psdb
          image: psdb:latest
          imagePullPolicy: IfNotPresent
          command: ["psdb", "shardsvr", "--replSet", "a", "--bind_ip_all", "--dbpath", "/data/db",
                    "--cacheSizeMB", "256"]
          resources: {requests: {memory: 512Mi}, limits: {memory: 1Gi}}
          ports: [{containerPort: 27018}]
          readinessProbe:
            exec: {command: ["psdb-healthcheck", "--ready", "127.0.0.1:27018"]}
            periodSeconds: 10
            timeoutSeconds: 10
          # A member listens only after it has read its data, which may take up to a day.
          startupProbe:
            exec: {command: ["psdb-healthcheck", "127.0.0.1:27018"]}
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 8640
          livenessProbe:
            exec: {command: ["psdb-healthcheck", "127.0.0.1:27018"]}
            periodSeconds: 20
            timeoutSeconds: 10
            failureThreshold: 6
          volumeMounts: [{name: data, mountPath: /data/db}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Gi}}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: psdb-a, labels: {app: psdb}}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: psdb, part: a}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: psdb-b, labels: {app: psdb, part: b}}
spec:
  serviceName: psdb-b
  replicas: 3
  podManagementPolicy: Parallel
  minReadySeconds: 35
  selector: {matchLabels: {app: psdb, part: b}}
  template:
    metadata: {labels: {app: psdb, part: b}}
    spec:
      securityContext: {runAsNonRoot: true, runAsUser: 10001, runAsGroup: 10001, fsGroup: 10001}
      terminationGracePeriodSeconds: 30
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector: {matchLabels: {app: psdb, part: b}}
      containers:
        - name: psdb
          image: psdb:latest
          imagePullPolicy: IfNotPresent
          command: ["psdb", "shardsvr", "--replSet", "b", "--bind_ip_all", "--dbpath", "/data/db",
                    "--cacheSizeMB", "256"]
          resources: {requests: {memory: 512Mi}, limits: {memory: 1Gi}}
          ports: [{containerPort: 27018}]
          readinessProbe:
            exec: {command: ["psdb-healthcheck", "--ready", "127.0.0.1:27018"]}
            periodSeconds: 10
            timeoutSeconds: 10
          # A member listens only after it has read its data, which may take up to a day.
          startupProbe:
            exec: {command: ["psdb-healthcheck", "127.0.0.1:27018"]}
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 8640
          livenessProbe:
            exec: {command: ["psdb-healthcheck", "127.0.0.1:27018"]}
            periodSeconds: 20
            timeoutSeconds: 10
            failureThreshold: 6
          volumeMounts: [{name: data, mountPath: /data/db}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Gi}}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: psdb-b, labels: {app: psdb}}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: psdb, part: b}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: psdb-router, labels: {app: psdb, part: router}}
spec:
  replicas: 2
  selector: {matchLabels: {app: psdb, part: router}}
  template:
    metadata: {labels: {app: psdb, part: router}}
    spec:
      securityContext: {runAsNonRoot: true, runAsUser: 10001, runAsGroup: 10001}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector: {matchLabels: {app: psdb, part: router}}
      containers:
        - name: psdb
          image: psdb:latest
          imagePullPolicy: IfNotPresent
          command:
            - psdb
            - router
            - --bind_ip_all
            - --sharedPort
            - "27016"
            - --configdb
            - config/psdb-config-0.psdb-config:27019,psdb-config-1.psdb-config:27019,psdb-config-2.psdb-config:27019
          ports: [{containerPort: 27017}, {containerPort: 27016}]
          # The Services must drop a pod before it stops, or they send it new connections.
          lifecycle: {preStop: {sleep: {seconds: 5}}}
          readinessProbe:
            exec: {command: ["psdb-healthcheck", "--ready", "127.0.0.1:27017"]}
            periodSeconds: 10
            timeoutSeconds: 10
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: psdb-router, labels: {app: psdb}}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: psdb, part: router}}
---
apiVersion: batch/v1
kind: Job
metadata: {name: psdb-initiate, labels: {app: psdb}}
spec:
  backoffLimit: 10
  # A failed job keeps its logs for an hour. A job cannot be changed, so an upgrade deletes it.
  ttlSecondsAfterFinished: 3600
  template:
    metadata: {labels: {app: psdb, part: initiate}}
    spec:
      restartPolicy: Never  # OnFailure would delete the pod, with its logs, at the limit
      securityContext: {runAsNonRoot: true, runAsUser: 10001, runAsGroup: 10001}
      containers:
        - name: initiate
          image: psdb:latest
          imagePullPolicy: IfNotPresent
          command:
            - psdb
            - initiate
            - --configdb
            - config/psdb-config-0.psdb-config:27019,psdb-config-1.psdb-config:27019,psdb-config-2.psdb-config:27019
            - --shard
            - a/psdb-a-0.psdb-a:27018,psdb-a-1.psdb-a:27018,psdb-a-2.psdb-a:27018
            - --shard
            - b/psdb-b-0.psdb-b:27018,psdb-b-1.psdb-b:27018,psdb-b-2.psdb-b:27018
            - --router
            - psdb-routers:27017
