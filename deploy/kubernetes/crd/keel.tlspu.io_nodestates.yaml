---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    controller-gen.kubebuilder.io/version: v0.23.0
  name: nodestates.keel.tlspu.io
spec:
  group: keel.tlspu.io
  names:
    categories:
    - keel
    kind: NodeState
    listKind: NodeStateList
    plural: nodestates
    shortNames:
    - nst
    singular: nodestate
  scope: Cluster
  versions:
  - name: v1alpha1
    schema:
      openAPIV3Schema:
        description: |-
          A NodeState has the results of one node's agent for all NodeConfigs. It is the
          alternative to status.nodes of the NodeConfigs, which is too small for a cluster with
          many nodes. It has the name of its Node, and only the agent of that node writes it.
          The Node owns it, so the garbage collector deletes it after the Node.
        properties:
          apiVersion:
            description: |-
              APIVersion defines the versioned schema of this representation of an object.
              Servers should convert recognized schemas to the latest internal value, and
              may reject unrecognized values.
              More info: https://git.k8s.io/community/contributors/devel/sig-architecture/api-conventions.md#resources
            type: string
          kind:
            description: |-
              Kind is a string value representing the REST resource this object represents.
              Servers may infer this from the endpoint the client submits requests to.
              Cannot be updated.
              In CamelCase.
              More info: https://git.k8s.io/community/contributors/devel/sig-architecture/api-conventions.md#types-kinds
            type: string
          metadata:
            type: object
          status:
            description: Status is what the agent reports.
            properties:
              configs:
                additionalProperties:
                  description: |-
                    NodeStatus is the result on one node. The agent writes it when the outcome, the
                    generation, the digest or a pending restart has changed. LastRunTime is the time of
                    the run with that change. Fields without a value are written too, because a merge
                    patch clears only what it names.
                  properties:
                    changed:
                      description: Changed says that this run changed something on
                        the node.
                      type: boolean
                    lastResult:
                      description: LastResult is the outcome of that run.
                      enum:
                      - success
                      - error
                      type: string
                    lastRunTime:
                      description: LastRunTime is the time of the run with this result.
                      format: date-time
                      type: string
                    message:
                      description: Message says what was done or what is wrong, in
                        at most 256 bytes.
                      maxLength: 256
                      type: string
                      x-kubernetes-validations:
                      - message: is too long, at most 256 bytes
                        rule: bytes(self).size() <= 256
                    observedGeneration:
                      description: |-
                        ObservedGeneration is the generation of this result; 0 for a NodeConfig without
                        one.
                      format: int64
                      minimum: 0
                      type: integer
                    reason:
                      description: Reason is the machine-readable cause of the result,
                        such as Applied or Conflict.
                      maxLength: 32
                      pattern: ^[A-Z][A-Za-z]*$
                      type: string
                    restartPending:
                      description: RestartPending says that services must still be
                        restarted after a change.
                      type: boolean
                    triggerDigest:
                      description: |-
                        TriggerDigest is the digest of the content of this result. With another digest
                        the NodeConfig is due at once.
                      maxLength: 128
                      type: string
                  required:
                  - lastResult
                  - lastRunTime
                  type: object
                description: |-
                  Configs has the result of each NodeConfig by its name, at most 1000. The agent
                  removes the entry of a deleted NodeConfig.
                maxProperties: 1000
                type: object
            type: object
        type: object
    served: true
    storage: true
    subresources:
      status: {}
