# Delivers a containerd drop-in to the k0s nodes that a controller selects.
# Without such a node nothing runs. The namespace is not here, so that a removal leaves
# it: 5-Spot and the delivered ConfigMaps and Secrets live there. If it does not exist,
# apply namespace.yaml first.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - rbac.yaml
  - node-policy.yaml
  - pod-policy.yaml
  - agent.yaml
# Set the image of your registry, here or in an overlay:
#   - name: keel
#     newName: registry.example.com/keel
#     newTag: v1.2.3
