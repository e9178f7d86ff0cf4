services:
  db:
    image: postgres:15
    restart: always
    shm_size: 128mb
    environment:
      POSTGRES_USER: home
      POSTGRES_PASSWORD: ${DB_PASSWORD:?}
      TZ: ${TIME_ZONE}
    ports:
      - 5432:5432
    volumes:
      - db-data:/var/lib/postgresql/data
      - ./schema.sql:/docker-entrypoint-initdb.d/schema.sql:ro
    healthcheck:
      test: ["CMD-SHELL", "pg_isready -h localhost -U $$POSTGRES_USER"]
      interval: 10s
      timeout: 5s
      retries: 5

  mosquitto:
    image: eclipse-mosquitto:2.0
    container_name: mqtt_broker
    restart: unless-stopped
    ports:
      - "1883:1883"
    volumes:
      - ./mosquitto/config:/mosquitto/config
      - ./mosquitto/data:/mosquitto/data

  node-red:
    image: nodered/node-red:latest
    environment:
      - TZ=${TIME_ZONE}
    ports:
      - "1880:1880"
    volumes:
      - node-red-data:/data
    depends_on:
      db:
        condition: service_healthy
      mosquitto:
        condition: service_started

volumes:
  db-data:
  node-red-data:
