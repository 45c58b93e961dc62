---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    controller-gen.kubebuilder.io/version: v0.23.0
    helm.sh/resource-policy: keep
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
          NodeState connects one node to the controller during rollouts. Large clusters also use it
          instead of status.nodes. It is named after its Node and garbage-collected with it.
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
          spec:
            description: Spec is written by the controller.
            properties:
              accepted:
                additionalProperties:
                  description: Grant allows a node to apply or roll back one revision,
                    once.
                  properties:
                    disruption:
                      description: Disruption is what the controller has prepared
                        the node for.
                      enum:
                      - None
                      - Drain
                      - Reboot
                      type: string
                    id:
                      description: ID increases with every grant in the cluster.
                      format: int64
                      type: integer
                    nodeConfig:
                      description: NodeConfig is the name of the NodeConfig.
                      type: string
                    revision:
                      description: Revision is the revision to apply or to roll back.
                      type: string
                    revoked:
                      description: Revoked grants can no longer be accepted.
                      type: boolean
                    rollback:
                      description: Rollback makes the node return to its previous
                        revision.
                      type: boolean
                  required:
                  - id
                  - nodeConfig
                  - revision
                  type: object
                description: |-
                  Accepted keeps, for each NodeConfig, the last grant that the agent accepted before Grant
                  replaced it. A report affects other nodes only if it answers one of these grants.
                maxProperties: 1000
                type: object
              confirmedReboot:
                description: ConfirmedReboot is the last rebootRequest for which the
                  controller found the node empty.
                format: int64
                type: integer
              grant:
                description: |-
                  Grant is the latest grant. It stays after it was used or revoked, so that an outdated
                  controller cannot deliver it again.
                properties:
                  disruption:
                    description: Disruption is what the controller has prepared the
                      node for.
                    enum:
                    - None
                    - Drain
                    - Reboot
                    type: string
                  id:
                    description: ID increases with every grant in the cluster.
                    format: int64
                    type: integer
                  nodeConfig:
                    description: NodeConfig is the name of the NodeConfig.
                    type: string
                  revision:
                    description: Revision is the revision to apply or to roll back.
                    type: string
                  revoked:
                    description: Revoked grants can no longer be accepted.
                    type: boolean
                  rollback:
                    description: Rollback makes the node return to its previous revision.
                    type: boolean
                required:
                - id
                - nodeConfig
                - revision
                type: object
            type: object
          status:
            description: Status is written by the agent.
            properties:
              acceptedGrantID:
                description: AcceptedGrantID is the latest grant that the agent has
                  acted on.
                format: int64
                type: integer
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
              rollouts:
                additionalProperties:
                  description: NodeRollout is an agent's report on the rollout of
                    one NodeConfig.
                  properties:
                    currentRevision:
                      description: CurrentRevision is the committed revision that
                        the node enforces, if any.
                      maxLength: 64
                      type: string
                    error:
                      description: Error is what has gone wrong with CurrentRevision
                        since the node committed it.
                      maxLength: 512
                      type: string
                    failedBefore:
                      description: FailedBefore is true if the node's latest update
                        failed.
                      type: boolean
                    firstRevision:
                      description: |-
                        FirstRevision is set if the node saw the same rendered content under this earlier
                        revision, as it does when a Secret gets a new annotation.
                      maxLength: 64
                      type: string
                    grantID:
                      description: |-
                        GrantID is the grant under which CurrentRevision changed the host. It is 0 if the
                        host already matched.
                      format: int64
                      type: integer
                    history:
                      description: History lists the latest revisions that the node
                        has committed or tried, oldest first.
                      items:
                        description: RevisionRecord is what became of one revision
                          on one node.
                        properties:
                          generation:
                            description: Generation is that of the object at the time.
                            format: int64
                            type: integer
                          phase:
                            description: Phase is Updated, RolledBack or Failed.
                            maxLength: 32
                            type: string
                          revision:
                            description: Revision is its ID.
                            maxLength: 64
                            type: string
                          time:
                            description: Time is when the node first reached an outcome
                              for it.
                            format: date-time
                            type: string
                        required:
                        - generation
                        - phase
                        - revision
                        - time
                        type: object
                      maxItems: 5
                      type: array
                      x-kubernetes-list-type: atomic
                    irreversible:
                      description: Irreversible names the changes of CurrentRevision
                        that an undo leaves in place.
                      maxLength: 512
                      type: string
                    leaving:
                      description: Leaving is true if UpdateRevision prunes the NodeConfig,
                        which is deleted or no longer selects the node.
                      type: boolean
                    message:
                      description: Message is the cause of a failure, or a warning.
                      maxLength: 512
                      type: string
                    observedGeneration:
                      description: ObservedGeneration is the generation that UpdateRevision
                        was computed from.
                      format: int64
                      type: integer
                    phase:
                      description: Phase is Waiting, Updating, Updated, RolledBack,
                        Failed or Idle.
                      maxLength: 32
                      type: string
                    plan:
                      description: Plan lists what a waiting node would change.
                      items:
                        maxLength: 256
                        type: string
                      maxItems: 32
                      type: array
                      x-kubernetes-list-type: atomic
                    previousRevision:
                      description: |-
                        PreviousRevision is what an undo of CurrentRevision returns to. It is empty if the node had
                        committed none, or cannot undo.
                      maxLength: 64
                      type: string
                    rebootRequest:
                      description: RebootRequest is not 0 while the agent waits for
                        the same value in spec.confirmedReboot.
                      format: int64
                      type: integer
                    uid:
                      description: UID of the NodeConfig.
                      maxLength: 64
                      type: string
                    unproven:
                      description: |-
                        Unproven is true if the node was unhealthy before it committed CurrentRevision. Its
                        update then says nothing about the revision.
                      type: boolean
                    updateRevision:
                      description: UpdateRevision is the revision that Phase refers
                        to.
                      maxLength: 64
                      type: string
                  required:
                  - currentRevision
                  - failedBefore
                  - grantID
                  - message
                  - observedGeneration
                  - phase
                  - uid
                  - updateRevision
                  type: object
                description: |-
                  Rollouts has an entry for each NodeConfig with spec.rollout, by name, and one for a
                  KataConfig, as kataconfig:NAME.
                maxProperties: 1000
                type: object
            type: object
        type: object
    served: true
    storage: true
    subresources:
      status: {}
