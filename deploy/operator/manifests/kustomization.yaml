# The operator, for `kubectl apply -k`. Where its image is:
#
#   images:
#     - {name: ringhold-operator, newName: registry.example/ringhold-operator, newTag: 0.4.0}
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - definition.json
  - operator.yaml
