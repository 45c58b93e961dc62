---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    controller-gen.kubebuilder.io/version: v0.23.0
    helm.sh/resource-policy: keep
  name: rolloutpolicies.keel.tlspu.io
spec:
  group: keel.tlspu.io
  names:
    categories:
    - keel
    kind: RolloutPolicy
    listKind: RolloutPolicyList
    plural: rolloutpolicies
    singular: rolloutpolicy
  scope: Cluster
  versions:
  - name: v1alpha1
    schema:
      openAPIV3Schema:
        description: |-
          RolloutPolicy limits how many nodes all rollouts together may disrupt. Its status is the
          controller's record of the rollouts in progress. The controller creates it when needed.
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
            description: Spec holds the limits.
            properties:
              budgets:
                description: |-
                  Budgets limit unavailable nodes. Every budget that selects a node applies to it. The
                  default is 10% of all nodes, and one control-plane node.
                items:
                  description: Budget limits how many of the selected nodes may be
                    NotReady, under pressure, cordoned or updating.
                  properties:
                    maxUnavailable:
                      anyOf:
                      - type: integer
                      - type: string
                      description: MaxUnavailable is a number or a percentage, which
                        is rounded down to at least 1.
                      maxLength: 16
                      x-kubernetes-int-or-string: true
                      x-kubernetes-validations:
                      - message: must be a number from 1 to 100000, or a percentage
                          from 1% to 100%
                        rule: 'type(self) == int ? self >= 1 && self <= 100000 : self.matches(''^([1-9][0-9]?|100)%$'')'
                    nodeSelector:
                      description: NodeSelector defaults to all nodes.
                      properties:
                        matchExpressions:
                          description: matchExpressions is a list of label selector
                            requirements. The requirements are ANDed.
                          items:
                            description: |-
                              A label selector requirement is a selector that contains values, a key, and an operator that
                              relates the key and values.
                            properties:
                              key:
                                description: key is the label key that the selector
                                  applies to.
                                type: string
                              operator:
                                description: |-
                                  operator represents a key's relationship to a set of values.
                                  Valid operators are In, NotIn, Exists and DoesNotExist.
                                type: string
                              values:
                                description: |-
                                  values is an array of string values. If the operator is In or NotIn,
                                  the values array must be non-empty. If the operator is Exists or DoesNotExist,
                                  the values array must be empty. This array is replaced during a strategic
                                  merge patch.
                                items:
                                  type: string
                                type: array
                                x-kubernetes-list-type: atomic
                            required:
                            - key
                            - operator
                            type: object
                          type: array
                          x-kubernetes-list-type: atomic
                        matchLabels:
                          additionalProperties:
                            type: string
                          description: |-
                            matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels
                            map is equivalent to an element of matchExpressions, whose key field is "key", the
                            operator is "In", and the values array contains only "value". The requirements are ANDed.
                          type: object
                      type: object
                      x-kubernetes-map-type: atomic
                  required:
                  - maxUnavailable
                  type: object
                maxItems: 32
                type: array
                x-kubernetes-list-type: atomic
              maintenanceWindows:
                description: MaintenanceWindows are the times at which a drain may
                  start. Defaults to any time.
                items:
                  description: MaintenanceWindow is a recurring period of time.
                  properties:
                    days:
                      description: Days on which the window opens. Defaults to every
                        day.
                      items:
                        enum:
                        - Monday
                        - Tuesday
                        - Wednesday
                        - Thursday
                        - Friday
                        - Saturday
                        - Sunday
                        type: string
                      type: array
                      x-kubernetes-list-type: set
                    end:
                      description: End is the time of day, as HH:MM. If it is not
                        after Start, it is on the next day.
                      pattern: ^([01][0-9]|2[0-3]):[0-5][0-9]$
                      type: string
                    start:
                      description: Start is the time of day, as HH:MM.
                      pattern: ^([01][0-9]|2[0-3]):[0-5][0-9]$
                      type: string
                    timeZone:
                      description: TimeZone is an IANA name such as Europe/Berlin.
                        Defaults to UTC.
                      maxLength: 64
                      type: string
                  required:
                  - end
                  - start
                  type: object
                maxItems: 32
                type: array
                x-kubernetes-list-type: atomic
              maxNotReady:
                description: |-
                  MaxNotReady is how many NotReady nodes a NodeConfig need not wait for before it is Ready. They
                  get it when they return, and still count against the budgets.
                format: int32
                minimum: 0
                type: integer
            type: object
          status:
            description: Status is written by the controller.
            properties:
              lastSlotID:
                description: LastSlotID is the highest slot ID issued so far.
                format: int64
                type: integer
              prunable:
                description: Prunable lists the NodeConfigs that are pruned when they
                  are deleted. Each stays listed until it is pruned.
                items:
                  description: |-
                    Prunable is the controller's record of a NodeConfig with spec.prune, from which it prunes the nodes after the
                    NodeConfig is deleted.
                  properties:
                    creationTime:
                      description: CreationTime is when the NodeConfig was created.
                      format: date-time
                      type: string
                    deletionTime:
                      description: DeletionTime is when the controller confirmed that
                        the NodeConfig was deleted, and its CRD was not.
                      format: date-time
                      type: string
                    name:
                      description: Name of the NodeConfig.
                      type: string
                    rollout:
                      description: Rollout is its spec.rollout.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    uid:
                      description: UID of the NodeConfig.
                      type: string
                  required:
                  - creationTime
                  - name
                  - uid
                  type: object
                type: array
                x-kubernetes-list-type: atomic
              rollouts:
                description: Rollouts are the revisions that nodes are waiting for,
                  or that have failed.
                items:
                  description: RolloutProgress is the state of the rollout of one
                    revision of a NodeConfig.
                  properties:
                    alreadyNotReady:
                      description: AlreadyNotReady lists the nodes that have been
                        NotReady since before their update.
                      items:
                        type: string
                      type: array
                      x-kubernetes-list-type: atomic
                    failures:
                      description: Failures lists the first maxFailed+1 failed nodes,
                        even after they are deleted.
                      items:
                        description: NodeIssue is a problem of one node in a rollout.
                        properties:
                          failedDrains:
                            description: FailedDrains counts the drains of a postponed
                              node that have timed out.
                            format: int32
                            type: integer
                          failedJoins:
                            description: FailedJoins counts the attempts of a new
                              node that have failed.
                            format: int32
                            type: integer
                          message:
                            description: Message is the cause.
                            type: string
                          node:
                            description: Node is the name of the Node.
                            type: string
                          time:
                            description: Time is when the controller recorded it.
                            format: date-time
                            type: string
                        required:
                        - message
                        - node
                        - time
                        type: object
                      type: array
                      x-kubernetes-list-type: atomic
                    firstSlotID:
                      description: FirstSlotID separates the updates of this rollout
                        from earlier ones.
                      format: int64
                      type: integer
                    lastProgressTime:
                      description: LastProgressTime is when a node last finished an
                        update.
                      format: date-time
                      type: string
                    leaving:
                      description: Leaving is true if the revision prunes the NodeConfig
                        from nodes that it no longer selects.
                      type: boolean
                    message:
                      description: Message explains State.
                      type: string
                    nodeConfig:
                      description: NodeConfig is the name of the NodeConfig.
                      type: string
                    observedGeneration:
                      description: ObservedGeneration is the latest generation for
                        which an agent reported Revision.
                      format: int64
                      type: integer
                    observedTime:
                      description: ObservedTime is when ObservedGeneration last changed.
                      format: date-time
                      type: string
                    postponed:
                      description: |-
                        Postponed lists the nodes that could not be drained, could not join or did not respond. They are
                        tried again after all others.
                      items:
                        description: NodeIssue is a problem of one node in a rollout.
                        properties:
                          failedDrains:
                            description: FailedDrains counts the drains of a postponed
                              node that have timed out.
                            format: int32
                            type: integer
                          failedJoins:
                            description: FailedJoins counts the attempts of a new
                              node that have failed.
                            format: int32
                            type: integer
                          message:
                            description: Message is the cause.
                            type: string
                          node:
                            description: Node is the name of the Node.
                            type: string
                          time:
                            description: Time is when the controller recorded it.
                            format: date-time
                            type: string
                        required:
                        - message
                        - node
                        - time
                        type: object
                      type: array
                      x-kubernetes-list-type: atomic
                    repeatedAs:
                      description: RepeatedAs is the latest other revision that agents
                        have reported with the same content.
                      type: string
                    revision:
                      description: Revision is the revision that the agents have reported.
                      type: string
                    startTime:
                      description: StartTime is when the first node began to wait.
                      format: date-time
                      type: string
                    state:
                      description: State is Progressing, Blocked, Stalled, Paused,
                        Halted or Finished.
                      type: string
                    uid:
                      description: UID of the NodeConfig.
                      type: string
                    undo:
                      description: Undo is set by keel rollout undo. It is not part
                        of a spec, so GitOps tools leave it alone.
                      properties:
                        releaseNewNodes:
                          description: ReleaseNewNodes also removes the startup taint
                            from nodes that have no revision at all.
                          type: boolean
                        revision:
                          description: |-
                            Revision is the last good revision, if nodes have a record of one. New nodes that have it
                            lose their startup taint.
                          type: string
                      type: object
                  required:
                  - firstSlotID
                  - message
                  - nodeConfig
                  - observedGeneration
                  - revision
                  - startTime
                  - state
                  - uid
                  type: object
                type: array
                x-kubernetes-list-type: atomic
              slots:
                description: Slots are the nodes that are being drained or updated.
                items:
                  description: Slot is the controller's record of an update slot that
                    is in use, while its node is being drained or updated.
                  properties:
                    draining:
                      description: Draining is true until the node's pods are gone.
                      type: boolean
                    node:
                      description: Node is the name of the Node.
                      type: string
                    nodeDeletedTime:
                      description: |-
                        NodeDeletedTime is when the controller found the Node deleted. The slot stays for a few
                        more seconds, until it is known whether the update had begun.
                      format: date-time
                      type: string
                    nodeUID:
                      description: NodeUID distinguishes the Node from a later one
                        with the same name.
                      type: string
                    since:
                      description: Since is when the drain, and afterwards the update,
                        began.
                      format: date-time
                      type: string
                    spec:
                      description: Spec is copied to spec.slot of the node's NodeState
                        once the node is drained.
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
                          description: ID increases with every slot in the cluster.
                          format: int64
                          type: integer
                        nodeConfig:
                          description: NodeConfig is the name of the NodeConfig.
                          type: string
                        purpose:
                          description: Purpose is Canary, Join or Repair.
                          type: string
                        revision:
                          description: Revision is the revision to apply or to roll
                            back.
                          type: string
                        revoked:
                          description: Revoked slots can no longer be accepted.
                          type: boolean
                        rollback:
                          description: Rollback makes the node return to its previous
                            revision.
                          type: boolean
                        starting:
                          description: |-
                            Starting is true if the node had its startup taint. Its loss then counts against no revision, and its
                            success widens no wave.
                          type: boolean
                        with:
                          description: With lists the revisions that follow it. All
                            share one reboot, one run of the checks and one outcome.
                          items:
                            description: SlotRevision names a NodeConfig and the revision
                              of it that a node may apply in an update slot.
                            properties:
                              nodeConfig:
                                description: NodeConfig is the name of the NodeConfig.
                                type: string
                              revision:
                                description: Revision is the revision to apply.
                                type: string
                            required:
                            - nodeConfig
                            - revision
                            type: object
                          type: array
                          x-kubernetes-list-type: atomic
                      required:
                      - id
                      - nodeConfig
                      - revision
                      type: object
                  required:
                  - node
                  - nodeUID
                  - since
                  - spec
                  type: object
                type: array
                x-kubernetes-list-type: atomic
              verified:
                description: Verified lists the latest revisions of each NodeConfig
                  whose rollouts have completed, oldest first.
                items:
                  description: |-
                    VerifiedRevision records that a revision has passed the health checks, so that new nodes can apply it without a
                    canary. The record stays when the nodes that ran the checks are deleted.
                  properties:
                    nodeSelector:
                      description: NodeSelector is the selector that the NodeConfig
                        had. It says nothing about other nodes.
                      type: string
                    revision:
                      description: Revision is its ID.
                      type: string
                    time:
                      description: Time is when its rollout first completed.
                      format: date-time
                      type: string
                    uid:
                      description: UID of the NodeConfig.
                      type: string
                  required:
                  - revision
                  - time
                  - uid
                  type: object
                type: array
                x-kubernetes-list-type: atomic
            type: object
        type: object
        x-kubernetes-validations:
        - message: a cluster has one RolloutPolicy, which must be named default
          rule: self.metadata.name == 'default'
    served: true
    storage: true
    subresources:
      status: {}
