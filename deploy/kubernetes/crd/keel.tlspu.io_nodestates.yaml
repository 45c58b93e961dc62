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
          NodeState holds the results of all NodeConfigs on one node. Large clusters use it
          instead of status.nodes. It is named after its Node and garbage-collected with it, and
          only that node's agent writes it.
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
            description: Status is written by the agent.
            properties:
              configs:
                additionalProperties:
                  description: |-
                    NodeStatus is the result on one node. The agent updates it only when a run changes the
                    node or has a different outcome.
                  properties:
                    bootID:
                      description: BootID is the Node's status.nodeInfo.bootID at
                        the time of this result.
                      maxLength: 64
                      type: string
                    changed:
                      description: Changed is true if the run modified the node.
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
                      description: Message describes the change or the error, in at
                        most 256 bytes.
                      maxLength: 256
                      type: string
                      x-kubernetes-validations:
                      - message: is too long, at most 256 bytes
                        rule: bytes(self).size() <= 256
                    observedGeneration:
                      description: ObservedGeneration is the generation that this
                        result refers to.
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
                      description: RestartPending is true while services still need
                        a restart after a change.
                      type: boolean
                    triggerDigest:
                      description: TriggerDigest identifies the spec and referenced
                        data that this result refers to.
                      maxLength: 128
                      type: string
                  required:
                  - lastResult
                  - lastRunTime
                  type: object
                description: |-
                  Configs maps NodeConfig names to results. The agent removes the entries of deleted
                  NodeConfigs.
                maxProperties: 1000
                type: object
            type: object
        type: object
    served: true
    storage: true
    subresources:
      status: {}
