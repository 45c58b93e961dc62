# The controller. The default installation in the parent directory includes it.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - role.yaml
  - rbac.yaml
  - checks.yaml
  - checks-policy.yaml
  - policy.yaml
  - controller.yaml
# Set the image of your registry, here or in an overlay:
#   - name: keel
#     newName: registry.example.com/keel
#     newTag: v1.2.3
