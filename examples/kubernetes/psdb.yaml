# A sharded cluster: 3 config servers, 2 shards of 3 members, 2 routers.
#
#   kubectl apply -f psdb.yaml
#   kubectl wait --for=condition=Available deployment/psdb-router --timeout=5m
#   kubectl port-forward service/psdb-router 27017
#
# Clients inside the Kubernetes cluster connect to mongodb://psdb-router:27017. The job initiates the
# replica sets and adds the shards; it is idempotent. Build the image from the Dockerfile and make it
# available as psdb:latest. This example has no authentication, so any client that reaches a router
# has full access. Do not expose the routers, or start all servers with --keyFile and --auth.
#
# The headless services publish members that are not ready, because members must reach each other
# to form a replica set before they can become ready.
#
# A set's members prefer different nodes, and its disruption budget lets a drain evict one at a time,
# so that the set keeps its majority. The preference is not a rule, so one node can run the example.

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
apiVersion: v1
kind: Service
metadata: {name: psdb-router, labels: {app: psdb}}
spec:
  selector: {app: psdb, part: router}
  ports: [{port: 27017}]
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
metadata: {name: psdb-config, labels: {app: psdb}}
spec:
  serviceName: psdb-config
  replicas: 3
  podManagementPolicy: Parallel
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
            exec: {command: ["psdb", "ping", "--ready", "127.0.0.1:27019"]}
            periodSeconds: 5
            timeoutSeconds: 5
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
metadata: {name: psdb-a, labels: {app: psdb}}
spec:
  serviceName: psdb-a
  replicas: 3
  podManagementPolicy: Parallel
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
            exec: {command: ["psdb", "ping", "--ready", "127.0.0.1:27018"]}
            periodSeconds: 5
            timeoutSeconds: 5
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
metadata: {name: psdb-b, labels: {app: psdb}}
spec:
  serviceName: psdb-b
  replicas: 3
  podManagementPolicy: Parallel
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
            exec: {command: ["psdb", "ping", "--ready", "127.0.0.1:27018"]}
            periodSeconds: 5
            timeoutSeconds: 5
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
metadata: {name: psdb-router, labels: {app: psdb}}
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
            - --configdb
            - config/psdb-config-0.psdb-config:27019,psdb-config-1.psdb-config:27019,psdb-config-2.psdb-config:27019
          ports: [{containerPort: 27017}]
          readinessProbe:
            exec: {command: ["psdb", "ping", "--ready", "127.0.0.1:27017"]}
            periodSeconds: 5
            timeoutSeconds: 5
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
  template:
    metadata: {labels: {app: psdb, part: initiate}}
    spec:
      restartPolicy: OnFailure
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
