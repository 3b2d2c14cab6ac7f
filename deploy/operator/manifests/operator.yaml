apiVersion: v1
kind: Namespace
metadata:
  name: ringhold-operator
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: ringhold-operator
  namespace: ringhold-operator
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: ringhold-operator
rules:
  - apiGroups: [ringhold.dev]
    resources: [ringholdclusters]
    verbs: [get, list, watch]
  - apiGroups: [ringhold.dev]
    resources: [ringholdclusters/status]
    verbs: [patch]
  # Needed to own what it creates.
  - apiGroups: [ringhold.dev]
    resources: [ringholdclusters/finalizers]
    verbs: [update]
  - apiGroups: [apps]
    resources: [statefulsets]
    verbs: [get, list, watch, create, patch]
  - apiGroups: [apps]
    resources: [deployments]
    verbs: [get, create, patch, delete]
  - apiGroups: [""]
    resources: [configmaps, secrets]
    verbs: [get, create, patch]
  - apiGroups: [""]
    resources: [services]
    verbs: [get, create, patch, delete]
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, delete]
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [list, patch, delete]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [get, create, patch]
  - apiGroups: [monitoring.coreos.com]
    resources: [servicemonitors]
    verbs: [get, create, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: ringhold-operator
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: ringhold-operator
subjects:
  - kind: ServiceAccount
    name: ringhold-operator
    namespace: ringhold-operator
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: ringhold-operator
  namespace: ringhold-operator
  labels: {app.kubernetes.io/name: ringhold-operator}
spec:
  replicas: 1
  # Two of them at once would get in each other's way.
  strategy: {type: Recreate}
  selector:
    matchLabels: {app.kubernetes.io/name: ringhold-operator}
  template:
    metadata:
      labels: {app.kubernetes.io/name: ringhold-operator}
    spec:
      serviceAccountName: ringhold-operator
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: operator
          image: ringhold-operator
          imagePullPolicy: IfNotPresent
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources:
            requests: {cpu: 50m, memory: 64Mi}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
      volumes:
        # Certificates are made there: they stay in memory.
        - name: tmp
          emptyDir: {medium: Memory, sizeLimit: 64Mi}
