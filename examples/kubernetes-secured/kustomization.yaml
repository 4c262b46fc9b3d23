# The cluster of ../kubernetes/psdb.yaml, with a login on every server. It needs a Secret with the
# servers' key and the administrator's name and password; docs/guides/containers.md creates it.

apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../kubernetes]
images: [{name: psdb, newTag: latest}]

patches:
  # A server refuses a key that other users can read, as they can in the volume of a Secret.
  - target: {kind: StatefulSet|Deployment|Job}
    patch: |
      - op: add
        path: /spec/template/spec/volumes
        value:
          - {name: secret, secret: {secretName: psdb, items: [{key: key, path: key}]}}
          - {name: key, emptyDir: {medium: Memory}}
      - op: add
        path: /spec/template/spec/initContainers
        value:
          - name: key
            image: psdb:latest
            imagePullPolicy: IfNotPresent
            command: [install, -m, "600", /run/secret/key, /run/psdb/cluster.key]
            volumeMounts:
              - {name: secret, mountPath: /run/secret, readOnly: true}
              - {name: key, mountPath: /run/psdb}
  - target: {kind: StatefulSet}
    patch: |
      - op: add
        path: /spec/template/spec/containers/0/volumeMounts/-
        value: {name: key, mountPath: /run/psdb, readOnly: true}
      - op: add
        path: /spec/template/spec/containers/0/args
        value: [--auth, --keyFile, /run/psdb/cluster.key,
                --setParameter, enableLocalhostAuthBypass=false, --markSecured]
  - target: {kind: Deployment}
    patch: |
      - op: add
        path: /spec/template/spec/containers/0/volumeMounts
        value: [{name: key, mountPath: /run/psdb, readOnly: true}]
      - op: add
        path: /spec/template/spec/containers/0/args
        value: [--auth, --keyFile, /run/psdb/cluster.key,
                --setParameter, enableLocalhostAuthBypass=false]
  - target: {kind: Job}
    patch: |
      - op: add
        path: /spec/template/spec/containers/0/volumeMounts
        value: [{name: key, mountPath: /run/psdb, readOnly: true}]
      - op: add
        path: /spec/template/spec/containers/0/args
        value: [--keyFile, /run/psdb/cluster.key]
      - op: add
        path: /spec/template/spec/containers/0/env
        value:
          - name: MONGO_INITDB_ROOT_USERNAME
            valueFrom: {secretKeyRef: {name: psdb, key: username}}
          - name: MONGO_INITDB_ROOT_PASSWORD
            valueFrom: {secretKeyRef: {name: psdb, key: password}}
