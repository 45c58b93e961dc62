# Made by go test ./backends/jail/controlplane -run OpenAPI -update; do not edit.
components:
    schemas:
        Access:
            properties:
                allowFrom:
                    items:
                        type: string
                    type:
                        - array
                        - "null"
                application:
                    type: string
                ingress:
                    type: boolean
                internalNetworks:
                    items:
                        type: string
                    type:
                        - array
                        - "null"
                networks:
                    items:
                        type: string
                    type:
                        - array
                        - "null"
            type: object
        Assignment:
            properties:
                generation:
                    type: integer
                jail:
                    $ref: jail.schema.json
                recreate:
                    type: boolean
                secrets:
                    $ref: '#/components/schemas/BoundSecrets'
                volumes:
                    items:
                        type: string
                    type:
                        - array
                        - "null"
                withheld:
                    type: string
            type: object
        Assignments:
            properties:
                delta:
                    $ref: '#/components/schemas/Delta'
                images:
                    items:
                        type: string
                    type:
                        - array
                        - "null"
                ingresses:
                    additionalProperties:
                        $ref: '#/components/schemas/IngressAssignment'
                    type:
                        - object
                        - "null"
                jails:
                    additionalProperties:
                        $ref: '#/components/schemas/Assignment'
                    type:
                        - object
                        - "null"
                logins:
                    additionalProperties:
                        items:
                            contentEncoding: base64
                            type: string
                        type:
                            - array
                            - "null"
                    type:
                        - object
                        - "null"
                lostHosts:
                    items:
                        type: string
                    type:
                        - array
                        - "null"
                position:
                    $ref: '#/components/schemas/Position'
                transfers:
                    additionalProperties:
                        $ref: '#/components/schemas/Transfer'
                    type:
                        - object
                        - "null"
                volumes:
                    additionalProperties:
                        $ref: '#/components/schemas/VolumeAssignment'
                    type:
                        - object
                        - "null"
            type: object
        Backend:
            properties:
                address:
                    type: string
                port:
                    type: integer
                protocol:
                    type: string
                service:
                    type: string
                tls:
                    $ref: '#/components/schemas/BackendTLS'
            type: object
        BackendTLS:
            properties:
                ca:
                    type: string
                hostname:
                    type: string
                insecureSkipVerify:
                    type: boolean
            type: object
        Backup:
            properties:
                at:
                    type: string
                dump:
                    $ref: '#/components/schemas/Dump'
                every:
                    type: string
                exclude:
                    items:
                        type: string
                    type:
                        - array
                        - "null"
                keep:
                    $ref: '#/components/schemas/Retention'
                secret:
                    type: string
                verifyEvery:
                    type: string
            type: object
        BoundSecrets:
            properties:
                logins:
                    items:
                        contentEncoding: base64
                        type: string
                    type:
                        - array
                        - "null"
                values:
                    additionalProperties:
                        additionalProperties:
                            contentEncoding: base64
                            type: string
                        type:
                            - object
                            - "null"
                    type:
                        - object
                        - "null"
            type: object
        BrokenPath:
            properties:
                cause:
                    type: string
                node:
                    type: string
                partial:
                    type: boolean
                subnet:
                    type: string
            type: object
        Change:
            properties:
                changed:
                    type: boolean
            type: object
        Credential:
            properties:
                expires:
                    format: date-time
                    type: string
                kind:
                    type: string
                name:
                    type: string
            type: object
        Delta:
            properties:
                addresses:
                    additionalProperties:
                        additionalProperties:
                            type: string
                        type:
                            - object
                            - "null"
                    type:
                        - object
                        - "null"
                leftGroups:
                    additionalProperties:
                        items:
                            type: string
                        type:
                            - array
                            - "null"
                    type:
                        - object
                        - "null"
                removed:
                    items:
                        type: string
                    type:
                        - array
                        - "null"
                removedReplicas:
                    additionalProperties:
                        items:
                            type: string
                        type:
                            - array
                            - "null"
                    type:
                        - object
                        - "null"
                removedRoutes:
                    items:
                        type: string
                    type:
                        - array
                        - "null"
            type: object
        Dependency:
            properties:
                condition:
                    type: string
                name:
                    type: string
            type: object
        Dump:
            properties:
                command:
                    items:
                        type: string
                    type:
                        - array
                        - "null"
                database:
                    type: string
                restore:
                    items:
                        type: string
                    type:
                        - array
                        - "null"
            type: object
        Endpoints:
            properties:
                access:
                    $ref: '#/components/schemas/Access'
                addresses:
                    items:
                        type: string
                    type:
                        - array
                        - "null"
                aliases:
                    items:
                        type: string
                    type:
                        - array
                        - "null"
                kernel:
                    type: boolean
                otherPorts:
                    items:
                        $ref: '#/components/schemas/Port'
                    type:
                        - array
                        - "null"
                replicas:
                    items:
                        type: string
                    type:
                        - array
                        - "null"
                standby:
                    items:
                        type: string
                    type:
                        - array
                        - "null"
                vip:
                    type: string
            type: object
        Event:
            properties:
                message:
                    type: string
                object:
                    type: string
                reason:
                    type: string
                sequence:
                    type: integer
                time:
                    format: date-time
                    type: string
            type: object
        Group:
            properties:
                access:
                    $ref: '#/components/schemas/Access'
                addresses:
                    items:
                        type: string
                    type:
                        - array
                        - "null"
            type: object
        Health:
            properties:
                expiring:
                    items:
                        $ref: '#/components/schemas/Credential'
                    type:
                        - array
                        - "null"
                members:
                    items:
                        $ref: '#/components/schemas/Member'
                    type:
                        - array
                        - "null"
            type: object
        Heartbeat:
            properties:
                address:
                    type: string
                assignments:
                    $ref: '#/components/schemas/Position'
                capability:
                    type: integer
                network:
                    $ref: '#/components/schemas/Position'
                networkHash:
                    type: string
                report:
                    $ref: '#/components/schemas/Report'
                reportBase:
                    type: string
                reportHash:
                    type: string
                store:
                    $ref: '#/components/schemas/Position'
                subnets:
                    type: integer
            type: object
        IdentityRecord:
            properties:
                creators:
                    items:
                        type: string
                    type:
                        - array
                        - "null"
                expires:
                    format: date-time
                    type: string
                joined:
                    format: date-time
                    type: string
                key:
                    type: string
                name:
                    type: string
                replaced:
                    format: date-time
                    type: string
                revoked:
                    type: boolean
                role:
                    type: string
            type: object
        Ingress:
            properties:
                backend:
                    $ref: '#/components/schemas/Backend'
                expires:
                    format: date-time
                    type: string
                hosts:
                    items:
                        type: string
                    type:
                        - array
                        - "null"
                labels:
                    additionalProperties:
                        type: string
                    type:
                        - object
                        - "null"
                lastError:
                    type: string
                message:
                    type: string
                name:
                    type: string
                node:
                    type: string
                others:
                    items:
                        type: string
                    type:
                        - array
                        - "null"
                paths:
                    items:
                        $ref: '#/components/schemas/Route'
                    type:
                        - array
                        - "null"
                ready:
                    type: boolean
                refused:
                    type: boolean
            type: object
        IngressAssignment:
            properties:
                certificate:
                    contentEncoding: base64
                    type: string
                generation:
                    type: integer
                ingress:
                    $ref: ingress.schema.json
                orderer:
                    type: string
                passive:
                    type: boolean
                passwords:
                    additionalProperties:
                        type: string
                    type:
                        - object
                        - "null"
                withheld:
                    type: string
            type: object
        IngressReport:
            properties:
                acme:
                    type: boolean
                states:
                    additionalProperties:
                        $ref: '#/components/schemas/IngressState'
                    type:
                        - object
                        - "null"
                synced:
                    $ref: '#/components/schemas/Position'
            type: object
        IngressState:
            properties:
                certificate:
                    contentEncoding: base64
                    type: string
                expires:
                    format: date-time
                    type: string
                failed:
                    type: boolean
                generation:
                    type: integer
                hosts:
                    items:
                        type: string
                    type:
                        - array
                        - "null"
                lastError:
                    type: string
                listening:
                    type: boolean
                local:
                    type: boolean
                message:
                    type: string
                orderFailed:
                    type: boolean
                ready:
                    type: boolean
                refused:
                    type: boolean
            type: object
        IssuedCertificate:
            properties:
                certificate:
                    contentEncoding: base64
                    type: string
                subnet:
                    type: string
            type: object
        JailState:
            properties:
                access:
                    $ref: '#/components/schemas/Access'
                generation:
                    type: integer
                image:
                    type: string
                ports:
                    items:
                        $ref: '#/components/schemas/Port'
                    type:
                        - array
                        - "null"
                status:
                    $ref: jail-agent.openapi.yaml#/components/schemas/JailStatus
            type: object
        JoinRequest:
            properties:
                address:
                    type: string
                name:
                    type: string
                networks:
                    items:
                        type: string
                    type:
                        - array
                        - "null"
                noTunnel:
                    type: string
                publicKey:
                    contentEncoding: base64
                    type: string
                secret:
                    type: string
                subnet:
                    type: string
                tunnelKey:
                    type: string
            type: object
        LabelRequest:
            properties:
                remove:
                    items:
                        type: string
                    type:
                        - array
                        - "null"
                set:
                    additionalProperties:
                        type: string
                    type:
                        - object
                        - "null"
            type: object
        Lease:
            properties:
                holder:
                    type: string
            type: object
        LeaseRequest:
            properties:
                repository:
                    type: string
            type: object
        Member:
            properties:
                address:
                    type: string
                expires:
                    format: date-time
                    type: string
                kind:
                    type: string
                message:
                    type: string
                status:
                    type: string
                storeVersion:
                    type: integer
            type: object
        Move:
            properties:
                bytes:
                    type: integer
                failure:
                    type: string
                from:
                    type: string
                id:
                    type: string
                jails:
                    items:
                        type: string
                    type:
                        - array
                        - "null"
                obstacle:
                    type: string
                phase:
                    type: string
                to:
                    type: string
                volumes:
                    items:
                        type: string
                    type:
                        - array
                        - "null"
            type: object
        MoveRequest:
            properties:
                discardSnapshots:
                    type: boolean
                to:
                    type: string
            type: object
        Network:
            properties:
                clusterCIDR:
                    type: string
                delta:
                    $ref: '#/components/schemas/Delta'
                encrypted:
                    type: boolean
                groups:
                    additionalProperties:
                        $ref: '#/components/schemas/Group'
                    type:
                        - object
                        - "null"
                hash:
                    type: string
                position:
                    $ref: '#/components/schemas/Position'
                routes:
                    additionalProperties:
                        $ref: '#/components/schemas/NodeRoute'
                    type:
                        - object
                        - "null"
                serviceCIDR:
                    type: string
                services:
                    additionalProperties:
                        $ref: '#/components/schemas/Endpoints'
                    type:
                        - object
                        - "null"
            type: object
        Node:
            properties:
                address:
                    type: string
                approvalObstacle:
                    type: string
                brokenPaths:
                    items:
                        $ref: '#/components/schemas/BrokenPath'
                    type:
                        - array
                        - "null"
                capability:
                    type: integer
                capacity:
                    $ref: '#/components/schemas/Resources'
                committed:
                    $ref: '#/components/schemas/Resources'
                cordoned:
                    type: boolean
                disk:
                    $ref: jail-agent.openapi.yaml#/components/schemas/Disk
                images:
                    items:
                        type: string
                    type:
                        - array
                        - "null"
                ingresses:
                    items:
                        type: string
                    type:
                        - array
                        - "null"
                jails:
                    items:
                        type: string
                    type:
                        - array
                        - "null"
                labels:
                    additionalProperties:
                        type: string
                    type:
                        - object
                        - "null"
                leaving:
                    items:
                        type: string
                    type:
                        - array
                        - "null"
                lost:
                    type: boolean
                message:
                    type: string
                name:
                    type: string
                platform:
                    type: string
                status:
                    type: string
                subnet:
                    type: string
                unmanaged:
                    items:
                        type: string
                    type:
                        - array
                        - "null"
            type: object
        NodeRoute:
            properties:
                address:
                    type: string
                key:
                    type: string
            type: object
        Peer:
            properties:
                address:
                    type: string
                key:
                    type: string
                name:
                    type: string
            type: object
        PendingApproval:
            properties:
                fenced:
                    items:
                        type: string
                    type:
                        - array
                        - "null"
                reason:
                    type: string
            type: object
        Port:
            properties:
                containerPort:
                    type: integer
                hostIP:
                    type: string
                hostPort:
                    type: integer
                protocol:
                    type: string
            type: object
        Position:
            properties:
                revision:
                    type: integer
                term:
                    type: string
            type: object
        Pull:
            properties:
                bytes:
                    type: integer
                done:
                    type: boolean
                error:
                    type: string
            type: object
        Report:
            properties:
                brokenPaths:
                    items:
                        $ref: '#/components/schemas/BrokenPath'
                    type:
                        - array
                        - "null"
                capacity:
                    $ref: '#/components/schemas/Resources'
                delta:
                    $ref: '#/components/schemas/Delta'
                disk:
                    $ref: jail-agent.openapi.yaml#/components/schemas/Disk
                encrypted:
                    type: boolean
                errors:
                    additionalProperties:
                        type: string
                    type:
                        - object
                        - "null"
                hostname:
                    type: string
                images:
                    items:
                        type: string
                    type:
                        - array
                        - "null"
                ingress:
                    $ref: '#/components/schemas/IngressReport'
                jails:
                    additionalProperties:
                        $ref: '#/components/schemas/JailState'
                    type:
                        - object
                        - "null"
                noTunnel:
                    type: string
                platform:
                    type: string
                problem:
                    type: string
                pulls:
                    additionalProperties:
                        $ref: '#/components/schemas/Pull'
                    type:
                        - object
                        - "null"
                synced:
                    $ref: '#/components/schemas/Position'
                transfers:
                    additionalProperties:
                        $ref: '#/components/schemas/TransferState'
                    type:
                        - object
                        - "null"
                volumes:
                    items:
                        $ref: jail-agent.openapi.yaml#/components/schemas/Volume
                    type:
                        - array
                        - "null"
            type: object
        Resources:
            properties:
                cpu:
                    type: integer
                memory:
                    type: integer
            type: object
        Retention:
            properties:
                daily:
                    type: integer
                hourly:
                    type: integer
                last:
                    type: integer
                monthly:
                    type: integer
                weekly:
                    type: integer
            type: object
        Revision:
            properties:
                cause:
                    type: string
                created:
                    format: date-time
                    type: string
                current:
                    type: boolean
                image:
                    type: string
                number:
                    type: integer
                state:
                    type: string
            type: object
        Revocation:
            properties:
                changed:
                    type: boolean
                created:
                    items:
                        $ref: '#/components/schemas/IdentityRecord'
                    type:
                        - array
                        - "null"
            type: object
        Route:
            properties:
                backend:
                    $ref: '#/components/schemas/Backend'
                prefix:
                    type: string
            type: object
        ScaleRequest:
            properties:
                replicas:
                    type: integer
            type: object
        Service:
            properties:
                address:
                    type: string
                converged:
                    type: boolean
                deleting:
                    type: boolean
                dependsOn:
                    items:
                        $ref: '#/components/schemas/Dependency'
                    type:
                        - array
                        - "null"
                endpoints:
                    items:
                        type: string
                    type:
                        - array
                        - "null"
                failure:
                    type: string
                labels:
                    additionalProperties:
                        type: string
                    type:
                        - object
                        - "null"
                message:
                    type: string
                name:
                    type: string
                ports:
                    items:
                        type: string
                    type:
                        - array
                        - "null"
                replicas:
                    type: integer
                revision:
                    type: integer
                updated:
                    type: integer
                volumes:
                    items:
                        $ref: '#/components/schemas/Volume'
                    type:
                        - array
                        - "null"
            type: object
        Token:
            properties:
                createdBy:
                    type: string
                expires:
                    format: date-time
                    type: string
                id:
                    type: string
                role:
                    type: string
                usedBy:
                    type: string
            type: object
        TokenRequest:
            properties:
                node:
                    type: string
                role:
                    type: string
                ttl:
                    description: nanoseconds
                    type: integer
            type: object
        Transfer:
            properties:
                discardSnapshots:
                    type: boolean
                epoch:
                    type: integer
                jails:
                    items:
                        $ref: jail.schema.json
                    type:
                        - array
                        - "null"
                peer:
                    $ref: '#/components/schemas/Peer'
                step:
                    type: string
                volumes:
                    items:
                        type: string
                    type:
                        - array
                        - "null"
            type: object
        TransferState:
            properties:
                bytes:
                    type: integer
                caughtUp:
                    type: boolean
                done:
                    type: boolean
                error:
                    type: string
                step:
                    type: string
            type: object
        UndoRequest:
            properties:
                revision:
                    type: integer
            type: object
        Update:
            properties:
                assignments:
                    $ref: '#/components/schemas/Assignments'
                interval:
                    description: nanoseconds
                    type: integer
                needReport:
                    type: boolean
                network:
                    $ref: '#/components/schemas/Network'
                pendingApproval:
                    $ref: '#/components/schemas/PendingApproval'
                servers:
                    items:
                        type: string
                    type:
                        - array
                        - "null"
                store:
                    $ref: '#/components/schemas/Position'
            type: object
        Volume:
            properties:
                backup:
                    $ref: '#/components/schemas/Backup'
                create:
                    type: boolean
                group:
                    type: string
                hostPath:
                    type: string
                library:
                    type: boolean
                managed:
                    type: boolean
                mountPath:
                    type: string
                name:
                    type: string
                readOnly:
                    type: boolean
                shared:
                    type: boolean
                size:
                    type: string
                via:
                    type: string
            type: object
        VolumeAssignment:
            properties:
                identity:
                    $ref: jail-agent.openapi.yaml#/components/schemas/VolumeIdentity
                node:
                    type: string
                repository:
                    additionalProperties:
                        contentEncoding: base64
                        type: string
                    type:
                        - object
                        - "null"
                startsEmpty:
                    type: boolean
            type: object
    securitySchemes:
        certificate:
            type: mutualTLS
info:
    title: The cluster API of Keel
    version: "1"
openapi: 3.1.0
paths:
    /applications/{name}/lock:
        parameters:
            - in: path
              name: name
              required: true
              schema:
                type: string
        post:
            responses:
                2XX:
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
    /events:
        get:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                items:
                                    $ref: '#/components/schemas/Event'
                                type:
                                    - array
                                    - "null"
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
                - certificate:
                    - viewer
        parameters: []
    /health:
        get:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Health'
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
                - certificate:
                    - viewer
        parameters: []
    /identities:
        get:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                items:
                                    $ref: '#/components/schemas/IdentityRecord'
                                type:
                                    - array
                                    - "null"
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
        parameters: []
    /identities/{name}:
        get:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/IdentityRecord'
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
        parameters:
            - in: path
              name: name
              required: true
              schema:
                type: string
    /identities/{name}/revoke:
        parameters:
            - in: path
              name: name
              required: true
              schema:
                type: string
        post:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Revocation'
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
    /ingresses:
        get:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                items:
                                    $ref: '#/components/schemas/Ingress'
                                type:
                                    - array
                                    - "null"
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
                - certificate:
                    - viewer
        parameters: []
    /ingresses/{name}:
        delete:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Change'
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
        get:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Ingress'
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
                - certificate:
                    - viewer
        parameters:
            - in: path
              name: name
              required: true
              schema:
                type: string
        put:
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: ingress.schema.json
                description: The request
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Change'
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
    /ingresses/{name}/diff:
        parameters:
            - in: path
              name: name
              required: true
              schema:
                type: string
        post:
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: ingress.schema.json
                description: The request
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Comparison
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
    /jails:
        get:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                items:
                                    $ref: jail-agent.openapi.yaml#/components/schemas/JailStatus
                                type:
                                    - array
                                    - "null"
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
                - certificate:
                    - viewer
        parameters: []
    /jails/{name}:
        delete:
            responses:
                2XX:
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
        get:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/JailStatus
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
                - certificate:
                    - viewer
        parameters:
            - in: path
              name: name
              required: true
              schema:
                type: string
        put:
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: jail.schema.json
                description: The request
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Applied
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
    /jails/{name}/diff:
        parameters:
            - in: path
              name: name
              required: true
              schema:
                type: string
        post:
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: jail.schema.json
                description: The request
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Comparison
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
    /jails/{name}/exec:
        parameters:
            - in: path
              name: name
              required: true
              schema:
                type: string
        post:
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: jail-agent.openapi.yaml#/components/schemas/Exec
                description: The request
            responses:
                2XX:
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
    /jails/{name}/logs:
        get:
            responses:
                2XX:
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
        parameters:
            - in: path
              name: name
              required: true
              schema:
                type: string
    /jails/{name}/restart:
        parameters:
            - in: path
              name: name
              required: true
              schema:
                type: string
        post:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Applied
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
    /jails/{name}/signal:
        parameters:
            - in: path
              name: name
              required: true
              schema:
                type: string
        post:
            responses:
                2XX:
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
    /jails/{name}/start:
        parameters:
            - in: path
              name: name
              required: true
              schema:
                type: string
        post:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Applied
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
    /jails/{name}/stop:
        parameters:
            - in: path
              name: name
              required: true
              schema:
                type: string
        post:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Applied
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
    /join:
        parameters: []
        post:
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: '#/components/schemas/JoinRequest'
                description: The request
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/IssuedCertificate'
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security: []
    /moves:
        get:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                items:
                                    $ref: '#/components/schemas/Move'
                                type:
                                    - array
                                    - "null"
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
                - certificate:
                    - viewer
        parameters: []
    /nodes:
        get:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                items:
                                    $ref: '#/components/schemas/Node'
                                type:
                                    - array
                                    - "null"
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
                - certificate:
                    - viewer
        parameters: []
    /nodes/{name}:
        delete:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Change'
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
        get:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Node'
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
                - certificate:
                    - viewer
        parameters:
            - in: path
              name: name
              required: true
              schema:
                type: string
    /nodes/{name}/approve:
        parameters:
            - in: path
              name: name
              required: true
              schema:
                type: string
        post:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Change'
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
    /nodes/{name}/cordon:
        parameters:
            - in: path
              name: name
              required: true
              schema:
                type: string
        post:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Change'
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
    /nodes/{name}/drain:
        parameters:
            - in: path
              name: name
              required: true
              schema:
                type: string
        post:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Change'
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
    /nodes/{name}/heartbeat:
        parameters:
            - in: path
              name: name
              required: true
              schema:
                type: string
        post:
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: '#/components/schemas/Heartbeat'
                description: The request
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Update'
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - node
    /nodes/{name}/labels:
        parameters:
            - in: path
              name: name
              required: true
              schema:
                type: string
        post:
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: '#/components/schemas/LabelRequest'
                description: The request
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Change'
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
    /nodes/{name}/lease:
        delete:
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: '#/components/schemas/LeaseRequest'
                description: The request
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Lease'
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - node
        parameters:
            - in: path
              name: name
              required: true
              schema:
                type: string
        put:
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: '#/components/schemas/LeaseRequest'
                description: The request
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Lease'
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - node
    /nodes/{name}/lost:
        parameters:
            - in: path
              name: name
              required: true
              schema:
                type: string
        post:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Change'
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
    /nodes/{name}/needed-images:
        get:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                items:
                                    type: string
                                type:
                                    - array
                                    - "null"
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - node
        parameters:
            - in: path
              name: name
              required: true
              schema:
                type: string
    /nodes/{name}/uncordon:
        parameters:
            - in: path
              name: name
              required: true
              schema:
                type: string
        post:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Change'
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
    /nodes/{node}/images:
        get:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                items:
                                    $ref: jail-agent.openapi.yaml#/components/schemas/Image
                                type:
                                    - array
                                    - "null"
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
                - certificate:
                    - viewer
        parameters:
            - in: path
              name: node
              required: true
              schema:
                type: string
    /nodes/{node}/jails:
        get:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                items:
                                    $ref: jail-agent.openapi.yaml#/components/schemas/JailStatus
                                type:
                                    - array
                                    - "null"
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
                - certificate:
                    - viewer
        parameters:
            - in: path
              name: node
              required: true
              schema:
                type: string
    /nodes/{node}/jails/{name}:
        delete:
            responses:
                2XX:
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
        get:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/JailStatus
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
                - certificate:
                    - viewer
        parameters:
            - in: path
              name: node
              required: true
              schema:
                type: string
            - in: path
              name: name
              required: true
              schema:
                type: string
        put:
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: jail.schema.json
                description: The request
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Applied
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
    /nodes/{node}/jails/{name}/diff:
        parameters:
            - in: path
              name: node
              required: true
              schema:
                type: string
            - in: path
              name: name
              required: true
              schema:
                type: string
        post:
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: jail.schema.json
                description: The request
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Comparison
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
    /nodes/{node}/jails/{name}/exec:
        parameters:
            - in: path
              name: node
              required: true
              schema:
                type: string
            - in: path
              name: name
              required: true
              schema:
                type: string
        post:
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: jail-agent.openapi.yaml#/components/schemas/Exec
                description: The request
            responses:
                2XX:
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
    /nodes/{node}/jails/{name}/logs:
        get:
            responses:
                2XX:
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
        parameters:
            - in: path
              name: node
              required: true
              schema:
                type: string
            - in: path
              name: name
              required: true
              schema:
                type: string
    /nodes/{node}/jails/{name}/restart:
        parameters:
            - in: path
              name: node
              required: true
              schema:
                type: string
            - in: path
              name: name
              required: true
              schema:
                type: string
        post:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Applied
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
    /nodes/{node}/jails/{name}/signal:
        parameters:
            - in: path
              name: node
              required: true
              schema:
                type: string
            - in: path
              name: name
              required: true
              schema:
                type: string
        post:
            responses:
                2XX:
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
    /nodes/{node}/jails/{name}/start:
        parameters:
            - in: path
              name: node
              required: true
              schema:
                type: string
            - in: path
              name: name
              required: true
              schema:
                type: string
        post:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Applied
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
    /nodes/{node}/jails/{name}/stop:
        parameters:
            - in: path
              name: node
              required: true
              schema:
                type: string
            - in: path
              name: name
              required: true
              schema:
                type: string
        post:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Applied
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
    /nodes/{node}/sets/check:
        parameters:
            - in: path
              name: node
              required: true
              schema:
                type: string
        post:
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: jail-agent.openapi.yaml#/components/schemas/Set
                description: The request
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                items:
                                    $ref: jail-agent.openapi.yaml#/components/schemas/Verdict
                                type:
                                    - array
                                    - "null"
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
    /nodes/{node}/sets/pull:
        parameters:
            - in: path
              name: node
              required: true
              schema:
                type: string
        post:
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: jail-agent.openapi.yaml#/components/schemas/Set
                description: The request
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Progress
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
    /nodes/{node}/usage:
        get:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                items:
                                    $ref: jail-agent.openapi.yaml#/components/schemas/Usage
                                type:
                                    - array
                                    - "null"
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
                - certificate:
                    - viewer
        parameters:
            - in: path
              name: node
              required: true
              schema:
                type: string
    /nodes/{node}/volumes:
        get:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                items:
                                    $ref: jail-agent.openapi.yaml#/components/schemas/Volume
                                type:
                                    - array
                                    - "null"
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
                - certificate:
                    - viewer
        parameters:
            - in: path
              name: node
              required: true
              schema:
                type: string
    /nodes/{node}/volumes/{name}:
        delete:
            responses:
                2XX:
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
        get:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Volume
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
                - certificate:
                    - viewer
        parameters:
            - in: path
              name: node
              required: true
              schema:
                type: string
            - in: path
              name: name
              required: true
              schema:
                type: string
    /nodes/{node}/volumes/{name}/archive:
        get:
            responses:
                2XX:
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
        parameters:
            - in: path
              name: node
              required: true
              schema:
                type: string
            - in: path
              name: name
              required: true
              schema:
                type: string
        put:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Restored
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
    /nodes/{node}/volumes/{name}/backups:
        get:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                items:
                                    $ref: jail-agent.openapi.yaml#/components/schemas/Backup
                                type:
                                    - array
                                    - "null"
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
        parameters:
            - in: path
              name: node
              required: true
              schema:
                type: string
            - in: path
              name: name
              required: true
              schema:
                type: string
        post:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                items:
                                    $ref: jail-agent.openapi.yaml#/components/schemas/Backup
                                type:
                                    - array
                                    - "null"
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
    /nodes/{node}/volumes/{name}/backups/files:
        get:
            responses:
                2XX:
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
        parameters:
            - in: path
              name: node
              required: true
              schema:
                type: string
            - in: path
              name: name
              required: true
              schema:
                type: string
    /nodes/{node}/volumes/{name}/backups/find:
        parameters:
            - in: path
              name: node
              required: true
              schema:
                type: string
            - in: path
              name: name
              required: true
              schema:
                type: string
        post:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                items:
                                    $ref: jail-agent.openapi.yaml#/components/schemas/Backup
                                type:
                                    - array
                                    - "null"
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
    /nodes/{node}/volumes/{name}/backups/restore:
        parameters:
            - in: path
              name: node
              required: true
              schema:
                type: string
            - in: path
              name: name
              required: true
              schema:
                type: string
        post:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Recovered
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
    /nodes/{node}/volumes/{name}/backups/verify:
        parameters:
            - in: path
              name: node
              required: true
              schema:
                type: string
            - in: path
              name: name
              required: true
              schema:
                type: string
        post:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                items:
                                    $ref: jail-agent.openapi.yaml#/components/schemas/Backup
                                type:
                                    - array
                                    - "null"
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
    /nodes/{node}/volumes/{name}/promote:
        parameters:
            - in: path
              name: node
              required: true
              schema:
                type: string
            - in: path
              name: name
              required: true
              schema:
                type: string
        post:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/VolumeIdentity
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
    /nodes/{node}/volumes/{name}/restore:
        parameters:
            - in: path
              name: node
              required: true
              schema:
                type: string
            - in: path
              name: name
              required: true
              schema:
                type: string
        post:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Restored
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
    /nodes/{node}/volumes/{name}/snapshots:
        delete:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Snapshot
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
        get:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                items:
                                    $ref: jail-agent.openapi.yaml#/components/schemas/Snapshot
                                type:
                                    - array
                                    - "null"
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
                - certificate:
                    - viewer
        parameters:
            - in: path
              name: node
              required: true
              schema:
                type: string
            - in: path
              name: name
              required: true
              schema:
                type: string
        post:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Taken
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
    /renew:
        parameters: []
        post:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/IssuedCertificate'
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
                - certificate:
                    - viewer
                - certificate:
                    - node
    /secrets:
        get:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                items:
                                    $ref: jail-agent.openapi.yaml#/components/schemas/SecretStatus
                                type:
                                    - array
                                    - "null"
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
                - certificate:
                    - viewer
        parameters: []
    /secrets/{name}:
        delete:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Change'
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
        get:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/SecretStatus
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
                - certificate:
                    - viewer
        parameters:
            - in: path
              name: name
              required: true
              schema:
                type: string
        put:
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: secret.schema.json
                description: The request
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/SecretChange
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
    /secrets/{name}/diff:
        parameters:
            - in: path
              name: name
              required: true
              schema:
                type: string
        post:
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: secret.schema.json
                description: The request
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Comparison
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
    /services:
        get:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                items:
                                    $ref: '#/components/schemas/Service'
                                type:
                                    - array
                                    - "null"
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
                - certificate:
                    - viewer
        parameters: []
    /services/{name}:
        delete:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Change'
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
        get:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Service'
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
                - certificate:
                    - viewer
        parameters:
            - in: path
              name: name
              required: true
              schema:
                type: string
        put:
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: service.schema.json
                description: The request
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Change'
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
    /services/{name}/diff:
        parameters:
            - in: path
              name: name
              required: true
              schema:
                type: string
        post:
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: service.schema.json
                description: The request
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Comparison
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
    /services/{name}/restart:
        parameters:
            - in: path
              name: name
              required: true
              schema:
                type: string
        post:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Change'
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
    /services/{name}/revisions:
        get:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                items:
                                    $ref: '#/components/schemas/Revision'
                                type:
                                    - array
                                    - "null"
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
                - certificate:
                    - viewer
        parameters:
            - in: path
              name: name
              required: true
              schema:
                type: string
    /services/{name}/scale:
        parameters:
            - in: path
              name: name
              required: true
              schema:
                type: string
        post:
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: '#/components/schemas/ScaleRequest'
                description: The request
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Change'
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
    /services/{name}/undo:
        parameters:
            - in: path
              name: name
              required: true
              schema:
                type: string
        post:
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: '#/components/schemas/UndoRequest'
                description: The request
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Change'
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
    /sets/check:
        parameters: []
        post:
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: jail-agent.openapi.yaml#/components/schemas/Set
                description: The request
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                items:
                                    $ref: jail-agent.openapi.yaml#/components/schemas/Verdict
                                type:
                                    - array
                                    - "null"
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
    /sets/pull:
        parameters: []
        post:
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: jail-agent.openapi.yaml#/components/schemas/Set
                description: The request
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Progress
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
    /tokens:
        get:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                items:
                                    $ref: '#/components/schemas/Token'
                                type:
                                    - array
                                    - "null"
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
        parameters: []
        post:
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: '#/components/schemas/TokenRequest'
                description: The request
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                type: string
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
    /tokens/{name}:
        delete:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Change'
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
        get:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Token'
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
        parameters:
            - in: path
              name: name
              required: true
              schema:
                type: string
    /volumes:
        get:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                items:
                                    $ref: jail-agent.openapi.yaml#/components/schemas/Volume
                                type:
                                    - array
                                    - "null"
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
                - certificate:
                    - viewer
        parameters: []
    /volumes/{name}:
        delete:
            responses:
                2XX:
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
        get:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Volume
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
                - certificate:
                    - viewer
        parameters:
            - in: path
              name: name
              required: true
              schema:
                type: string
    /volumes/{name}/archive:
        get:
            responses:
                2XX:
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
        parameters:
            - in: path
              name: name
              required: true
              schema:
                type: string
        put:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Restored
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
    /volumes/{name}/backups:
        get:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                items:
                                    $ref: jail-agent.openapi.yaml#/components/schemas/Backup
                                type:
                                    - array
                                    - "null"
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
        parameters:
            - in: path
              name: name
              required: true
              schema:
                type: string
        post:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                items:
                                    $ref: jail-agent.openapi.yaml#/components/schemas/Backup
                                type:
                                    - array
                                    - "null"
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
    /volumes/{name}/backups/files:
        get:
            responses:
                2XX:
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
        parameters:
            - in: path
              name: name
              required: true
              schema:
                type: string
    /volumes/{name}/backups/find:
        parameters:
            - in: path
              name: name
              required: true
              schema:
                type: string
        post:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                items:
                                    $ref: jail-agent.openapi.yaml#/components/schemas/Backup
                                type:
                                    - array
                                    - "null"
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
    /volumes/{name}/backups/restore:
        parameters:
            - in: path
              name: name
              required: true
              schema:
                type: string
        post:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Recovered
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
    /volumes/{name}/backups/verify:
        parameters:
            - in: path
              name: name
              required: true
              schema:
                type: string
        post:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                items:
                                    $ref: jail-agent.openapi.yaml#/components/schemas/Backup
                                type:
                                    - array
                                    - "null"
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
    /volumes/{name}/move:
        delete:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Move'
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
        get:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Move'
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
                - certificate:
                    - viewer
        parameters:
            - in: path
              name: name
              required: true
              schema:
                type: string
        post:
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: '#/components/schemas/MoveRequest'
                description: The request
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Move'
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
    /volumes/{name}/promote:
        parameters:
            - in: path
              name: name
              required: true
              schema:
                type: string
        post:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/VolumeIdentity
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
    /volumes/{name}/restore:
        parameters:
            - in: path
              name: name
              required: true
              schema:
                type: string
        post:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Restored
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
    /volumes/{name}/snapshots:
        delete:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Snapshot
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
        get:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                items:
                                    $ref: jail-agent.openapi.yaml#/components/schemas/Snapshot
                                type:
                                    - array
                                    - "null"
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
                - certificate:
                    - viewer
        parameters:
            - in: path
              name: name
              required: true
              schema:
                type: string
        post:
            responses:
                2XX:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Taken
                    description: Success
                default:
                    content:
                        application/json:
                            schema:
                                $ref: jail-agent.openapi.yaml#/components/schemas/Error
                    description: An error
            security:
                - certificate:
                    - operator
