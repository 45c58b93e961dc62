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
          NodeState is the object through which one node's agent and the controller communicate during rollouts. In large
          clusters it also holds the node's results, instead of status.nodes of each NodeConfig. It is named after its Node
          and garbage-collected with it.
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
                  description: |-
                    SlotSpec describes an update slot: the controller's permission for one node to apply revisions, or to roll one
                    back.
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
                      description: Revision is the revision to apply or to roll back.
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
                      description: With lists the revisions that follow it. All share
                        one reboot, one run of the checks and one outcome.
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
                description: |-
                  Accepted keeps, for each NodeConfig, the last slot that the agent accepted before Slot
                  replaced it. A report affects other nodes only if it belongs to one of these slots.
                maxProperties: 1000
                type: object
              checkPod:
                description: CheckPod answers status.checkPodRequest.
                properties:
                  connections:
                    description: |-
                      Connections says for each port of the request whether another node could connect to it. It is empty
                      if none could be asked.
                    items:
                      description: |-
                        Outcome is the result of a probe: Passed or Failed. It is empty if the probe did not run, or if
                        its result is unknown.
                      maxLength: 16
                      type: string
                    type: array
                    x-kubernetes-list-type: atomic
                  exec:
                    description: Exec says whether the controller could run a command
                      in the Pod. It is empty if the cluster does not allow that.
                    maxLength: 16
                    type: string
                  ip:
                    description: IP is the Pod's address.
                    type: string
                  message:
                    description: Message says why Start is not Passed.
                    type: string
                  policies:
                    description: 'Policies identifies what the cluster has imposed
                      on the Pod: its NetworkPolicies, and injected containers.'
                    type: string
                  report:
                    description: Report is what the Pod has found.
                    properties:
                      dns:
                        description: DNS is what the kubelet has written into its
                          resolv.conf.
                        properties:
                          domain:
                            description: Domain is the cluster's domain, such as cluster.local.
                            maxLength: 253
                            type: string
                          server:
                            description: Server is the IP address of the first name
                              server.
                            maxLength: 45
                            type: string
                        type: object
                      dnsError:
                        description: DNSError is why it could not resolve the name
                          of that Service.
                        type: string
                      serviceError:
                        description: ServiceError is why the Pod could not reach the
                          kubernetes Service.
                        type: string
                    type: object
                  requestID:
                    description: RequestID is the request that it answers.
                    format: int64
                    type: integer
                  start:
                    description: |-
                      Start says whether the node ran the Pod. It is empty if the node was not tested, for example because a quota
                      has refused the Pod.
                    maxLength: 16
                    type: string
                required:
                - requestID
                type: object
              confirmedReboot:
                description: ConfirmedReboot is the last rebootRequest for which the
                  controller found the node empty.
                format: int64
                type: integer
              connectionRequest:
                description: ConnectionRequest asks the agent to connect to a control-plane
                  node during the update of one.
                properties:
                  addresses:
                    description: Addresses are IP addresses with TCP ports.
                    items:
                      type: string
                    maxItems: 32
                    type: array
                    x-kubernetes-list-type: atomic
                  id:
                    description: ID differs from that of all earlier requests.
                    format: int64
                    type: integer
                required:
                - addresses
                - id
                type: object
              observation:
                description: Observation answers status.observationRequest.
                properties:
                  controlPlane:
                    additionalProperties:
                      description: |-
                        Outcome is the result of a probe: Passed or Failed. It is empty if the probe did not run, or if
                        its result is unknown.
                      maxLength: 16
                      type: string
                    description: |-
                      ControlPlane has, for a control-plane node, an outcome for each thing that others need from it. A key describes
                      that thing, as in "a new connection to port 6443 from a worker".
                    type: object
                  dnsPods:
                    description: DNSPods says whether any pod of cluster DNS is Ready.
                    maxLength: 16
                    type: string
                  dnsQuery:
                    description: DNSQuery says whether cluster DNS answered the controller.
                      It is empty if that depends on this node.
                    maxLength: 16
                    type: string
                  kubelet:
                    description: |-
                      Kubelet says whether the controller could connect to the kubelet's default port. The API server gets logs
                      over a connection that it keeps open, so they still arrive when new connections are blocked.
                    maxLength: 16
                    type: string
                  logs:
                    description: Logs says whether the API server got the log of a
                      pod from the kubelet.
                    maxLength: 16
                    type: string
                  networkPolicies:
                    additionalProperties:
                      type: string
                    description: NetworkPolicies has, by the UID of a pod, a hash
                      of the versions of those that select it.
                    type: object
                  pods:
                    description: Pods are the pods on the node that are meant to keep
                      running.
                    items:
                      description: ObservedPod is the state of one pod in an Observation.
                        It omits the pod's name, because all agents can read it.
                      properties:
                        connection:
                          description: Connection says whether the controller could
                            connect to ProbeAddress.
                          maxLength: 16
                          type: string
                        failsElsewhere:
                          description: FailsElsewhere is true if it is not Ready,
                            and its replicas on other nodes have failed with it.
                          type: boolean
                        probeAddress:
                          description: ProbeAddress is the IP address and port that
                            the kubelet probes, if any.
                          type: string
                        probeSeconds:
                          description: ProbeSeconds is how long its readiness probes
                            take to report a failure.
                          format: int32
                          type: integer
                        ready:
                          description: Ready is its condition of that name.
                          type: boolean
                        settled:
                          description: Settled is true if it has been Ready for five
                            minutes.
                          type: boolean
                        uid:
                          description: UID of the Pod. A static pod has NAMESPACE/NAME
                            instead, because each edit of its manifest changes its
                            UID.
                          type: string
                        unsteady:
                          description: Unsteady is true if it has lately restarted,
                            or lost and regained its readiness.
                          type: boolean
                      required:
                      - uid
                      type: object
                    type: array
                    x-kubernetes-list-type: atomic
                  requestID:
                    description: RequestID is the request that it answers.
                    format: int64
                    type: integer
                required:
                - requestID
                type: object
              slot:
                description: |-
                  Slot is the latest update slot that the controller has assigned to the node. It stays after it was used or
                  revoked, so that an outdated controller cannot deliver it again.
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
                    description: Revision is the revision to apply or to roll back.
                    type: string
                  revoked:
                    description: Revoked slots can no longer be accepted.
                    type: boolean
                  rollback:
                    description: Rollback makes the node return to its previous revision.
                    type: boolean
                  starting:
                    description: |-
                      Starting is true if the node had its startup taint. Its loss then counts against no revision, and its
                      success widens no wave.
                    type: boolean
                  with:
                    description: With lists the revisions that follow it. All share
                      one reboot, one run of the checks and one outcome.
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
            type: object
          status:
            description: Status is written by the agent.
            properties:
              acceptedSlotID:
                description: AcceptedSlotID is the latest slot that the agent has
                  acted on.
                format: int64
                type: integer
              checkPodRequest:
                description: CheckPodRequest asks the controller to start a Pod on
                  the node during an update.
                properties:
                  exec:
                    description: Exec asks the controller to run a command in the
                      Pod.
                    type: boolean
                  id:
                    description: ID differs from that of all earlier requests. 0 asks
                      for no Pod, and removes the last one.
                    format: int64
                    type: integer
                  ports:
                    description: Ports are the TCP ports on which the Pod listens.
                    items:
                      maximum: 65535
                      minimum: 1
                      type: integer
                    maxItems: 32
                    type: array
                    x-kubernetes-list-type: atomic
                  sensitive:
                    description: Sensitive keeps the errors of the kubelet out of
                      the result, because they may quote a Secret.
                    type: boolean
                required:
                - id
                type: object
              configs:
                additionalProperties:
                  description: |-
                    NodeStatus is the result of reconciling a NodeConfig on one node. The agent updates it only when a run changes the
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
              connectionResult:
                description: ConnectionResult answers spec.connectionRequest.
                properties:
                  connections:
                    description: Connections says for each address whether the agent
                      could connect to it.
                    items:
                      description: |-
                        Outcome is the result of a probe: Passed or Failed. It is empty if the probe did not run, or if
                        its result is unknown.
                      maxLength: 16
                      type: string
                    maxItems: 32
                    type: array
                    x-kubernetes-list-type: atomic
                  requestID:
                    description: RequestID is the request that it answers.
                    format: int64
                    type: integer
                required:
                - connections
                - requestID
                type: object
              observationRequest:
                description: ObservationRequest asks the controller to look at the
                  node during an update.
                properties:
                  dns:
                    description: DNS is the node's cluster DNS, if it has one.
                    properties:
                      domain:
                        description: Domain is the cluster's domain, such as cluster.local.
                        maxLength: 253
                        type: string
                      server:
                        description: Server is the IP address of the first name server.
                        maxLength: 45
                        type: string
                    type: object
                  id:
                    description: ID differs from that of all earlier requests.
                    format: int64
                    type: integer
                required:
                - id
                type: object
              orphaned:
                additionalProperties:
                  description: ObjectList is a human-readable list of objects on a
                    host, such as "user ops, /etc/motd".
                  maxLength: 256
                  type: string
                description: |-
                  Orphaned says, by the name of a NodeConfig, what is still on the node although that no longer
                  declares it, or no longer exists.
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
                    history:
                      description: History lists the latest revisions that the node
                        has committed or tried, oldest first.
                      items:
                        description: 'RevisionRecord is an entry in a node''s rollout
                          history: a revision and its outcome, such as RolledBack.'
                        properties:
                          generation:
                            description: Generation is the object's metadata.generation
                              at the time.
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
                    joinError:
                      description: JoinError is why the node's last attempt to join
                        with UpdateRevision failed. It waits for another.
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
                    slotID:
                      description: |-
                        SlotID is the slot under which CurrentRevision changed the host. It is 0 if the
                        host already matched.
                      format: int64
                      type: integer
                    uid:
                      description: UID of the NodeConfig.
                      maxLength: 64
                      type: string
                    unhealthy:
                      description: Unhealthy is true while health checks still fail
                        after a rollback.
                      type: boolean
                    unverified:
                      description: |-
                        Unverified is true if the node was unhealthy before it committed CurrentRevision, or could run no check Pod. Its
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
                  - message
                  - observedGeneration
                  - phase
                  - slotID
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
