# Three nodes. `kubectl explain ringholdcluster.spec` describes every field.
apiVersion: ringhold.dev/v1alpha1
kind: RingholdCluster
metadata:
  name: demo
spec:
  nodes: 3
  image: ringhold
  storage: {size: 10Gi}
  # For your own actor types: kubectl create configmap bank --from-file=bank.rs
  # program: {configMap: bank}
  # Sections of ringhold.toml.
  config:
    checkpoints: {interval: 500ms}
    supervision: {restart_backoff_max: 5s}
  # HTTP and the console, for an ingress that forwards to the service demo-http.
  gateway: {publicUrl: "https://ringhold.example"}
  podTemplate:
    spec:
      containers:
        - name: ringhold
          resources:
            requests: {cpu: "2", memory: 4Gi}
            limits: {memory: 4Gi}
